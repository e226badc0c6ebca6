"""Keeps clients from waiting for tasks that no longer respond."""
