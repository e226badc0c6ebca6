"""Loads compose files: parses the YAML, interpolates variables, merges files and normalizes the result.

This is the part that reads files and the environment. It produces a self-contained project, which common/compose translates into
API specs.
"""
