"""Implements the `shoal service` commands."""
