"""Tracks where volumes have their data, and which services that ties to a node."""
