"""Implements the `shoal image` and `shoal builder` commands."""
