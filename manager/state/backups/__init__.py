"""Looks up backup targets and the nodes that hold their repositories."""
