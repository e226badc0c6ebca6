"""Replicates, prefetches and deletes images."""
