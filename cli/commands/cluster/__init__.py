"""Implements the `shoal cluster` commands: backup, restore, verification and store migration."""
