"""Looks up previews, their groups and their routes."""
