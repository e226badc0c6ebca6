"""Tracks the progress and contents of a stack's revisions."""
