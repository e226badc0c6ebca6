"""Frees disk space for tasks."""
