"""Implements `shoal compose`, which maps the commands and flags of Docker Compose to the existing commands."""
