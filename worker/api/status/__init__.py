"""Serves the status, diagnostics, disk usage and events."""
