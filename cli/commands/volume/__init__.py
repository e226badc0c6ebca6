"""Implements the `shoal volume` commands, including backups and moves between nodes."""
