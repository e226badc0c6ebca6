"""Serves the cluster registry's metadata, and stores registry credentials."""
