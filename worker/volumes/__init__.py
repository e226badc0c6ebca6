"""Manages volumes: named directories whose data outlives containers.

The engine depends on the `VolumeStore` protocol, which the `local` driver implements. The driver also records the epoch of each
cluster volume, and provides the atomic renames that replication and restore need.
"""
