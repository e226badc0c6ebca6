"""Assigns tasks to nodes, moves them and deletes their records."""
