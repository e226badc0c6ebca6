"""Implements the `shoal container` commands. Many of them also accept the name of a service or a stack."""
