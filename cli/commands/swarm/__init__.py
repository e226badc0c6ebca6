"""Implements the `shoal swarm` commands."""
