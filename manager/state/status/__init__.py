"""Derives the problems that `shoal status` reports for a service."""
