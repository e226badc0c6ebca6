"""Defines the container data model: the immutable record and state, their storage on disk, and the in-memory index."""
