"""Serves the API and the dashboard at the cluster's dashboard domain (docs/internals/network.md)."""
