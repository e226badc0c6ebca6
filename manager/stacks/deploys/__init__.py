"""Combines the plans of a stack's objects into one transaction, and checks it."""
