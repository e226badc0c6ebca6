"""Benchmarks that compare Shoal with Docker and other reference tools, if they are installed.

`bench/run NAME` runs the module of that name and prints a table, or one JSON object per result with `--json`.
"""
