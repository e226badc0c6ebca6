"""Serves the swarm, its CA and its nodes."""
