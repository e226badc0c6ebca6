"""Serves overlay networks, and finds the ports in use."""
