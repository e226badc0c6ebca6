"""Serves the endpoints that deploy, configure and remove stacks."""
