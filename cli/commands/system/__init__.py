"""Implements the `shoal system` commands and other daemon-wide commands, such as `doctor` and `version`."""
