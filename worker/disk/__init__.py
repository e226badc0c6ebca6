"""Keeps the disk that holds `--root` from filling up, and reports what uses it."""
