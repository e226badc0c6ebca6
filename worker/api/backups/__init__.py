"""Serves backups, their targets and cluster recovery."""
