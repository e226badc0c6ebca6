"""Serves routes, their settings and their checks."""
