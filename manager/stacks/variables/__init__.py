"""Stores a stack's variables, and resolves their references and scopes."""
