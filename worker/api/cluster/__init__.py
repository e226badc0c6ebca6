"""Serves this node's membership, and forwards cluster requests to its manager."""
