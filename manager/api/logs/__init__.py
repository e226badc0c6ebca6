"""Reads and merges the logs of tasks."""
