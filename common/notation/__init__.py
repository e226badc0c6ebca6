"""Parses the value syntax of command-line flags, labels and compose files into API fields.

The parsers raise ValueError with a message for the user.
"""
