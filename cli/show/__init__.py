"""Formats terminal output: tables, templates, durations, logs, progress and colors."""
