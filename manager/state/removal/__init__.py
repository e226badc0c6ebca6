"""Finds what the removal of a node or a preview affects."""
