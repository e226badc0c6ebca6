"""Serves containers, with their files, processes and streams."""
