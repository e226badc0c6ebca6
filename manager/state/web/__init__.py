"""Looks up routes and their certificates."""
