"""Configures a task's container, and runs its hooks."""
