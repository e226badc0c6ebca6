"""Prepares the mounts of project paths."""
