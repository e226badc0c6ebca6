"""Applies network defaults, and detects port conflicts."""
