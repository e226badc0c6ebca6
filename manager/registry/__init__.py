"""Manages the metadata of the built-in registry: the contents of each repository, and which nodes store the data.

Everything here is a pure function of a view. The callers are manager/api/images/registry.py and the loops in
manager/loops/images/blob_replication.py.
"""
