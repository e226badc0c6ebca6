"""Checks, restores and removes a stack's volumes."""
