"""Stores a node's images and builds container root file systems from them.

The store has three levels: content-addressed blobs, unpacked layers keyed by chain id, and a catalog of image records and tags. A
container's root file system is an overlayfs mount of a writable layer on top of its image's layers. `LocalImageStore` wires these
together; worker/images/layout.py describes the files on disk.

Blobs and layers are deleted only by the garbage collector, and operations in progress pin what they need. Archives are untrusted,
so they are unpacked in child processes (worker/images/child.py). Pulling and pushing are in worker/images/distribution.
"""
