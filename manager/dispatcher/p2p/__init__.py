"""Implements the tracker for peer-to-peer image distribution.

The leader keeps an in-memory index of which nodes have which blobs, and directs each download to a peer or to the upstream
registry.
"""
