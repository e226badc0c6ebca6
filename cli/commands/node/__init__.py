"""Implements the `shoal node` commands."""
