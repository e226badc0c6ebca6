"""Implements the `shoal registry` commands for the built-in registry and for cluster-wide registry credentials."""
