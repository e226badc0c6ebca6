"""Parses Dockerfiles, without I/O.

Text is split into logical lines and then parsed into typed instructions. Variables are expanded later, as each instruction runs.
"""
