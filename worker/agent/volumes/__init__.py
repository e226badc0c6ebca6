"""Prepares, reports and removes the volumes of tasks."""
