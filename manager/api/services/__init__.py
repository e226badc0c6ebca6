"""Serves services and their tasks."""
