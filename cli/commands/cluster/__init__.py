"""Implements the `shoal cluster` commands: backup, restore, verification, store migration and downgrade preparation."""
