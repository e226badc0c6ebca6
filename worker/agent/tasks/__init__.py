"""Reconciles assigned tasks with their containers."""
