"""Removes a stack or some of its services."""
