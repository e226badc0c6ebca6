"""Locates and loads the compose project for a command, and reports errors in its files."""
