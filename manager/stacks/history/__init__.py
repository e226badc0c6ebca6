"""Describes a stack's revisions and builds, and which of them is serving."""
