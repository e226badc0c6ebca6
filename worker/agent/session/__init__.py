"""Maintains the session with a manager, and processes its assignments."""
