"""Streams the logs of tasks to managers."""
