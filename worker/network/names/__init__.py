"""Provides name resolution for containers: the daemon's side of the embedded DNS resolver, and the files in /etc."""
