"""Provides reflinks on hosts whose root file system has none, by mounting an XFS file system, the volume pool, at <root>/volumes.

The pool is a spare disk, or a preallocated file on a loop device. `shoald setup` creates it (creation.py). The daemon mounts it before
it reads any volume (mounting.py), and divides the disk's free space between a pool file and the root file system (resizing.py).
A quota makes `df` in a volume show only real data as used (quota.py).
"""
