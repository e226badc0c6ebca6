"""Implements the `shoal network` commands."""
