"""Manages volumes: named directories whose data outlives containers.

`LocalVolumeStore` implements the `local` driver, which is the only one. The driver also records the epoch of each
cluster volume, and provides the atomic renames that replication and restore need.
"""
