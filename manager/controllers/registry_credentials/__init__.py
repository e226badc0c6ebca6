"""Manages the registry credentials that the whole cluster shares.

For each registry, an admin stores a password or names a Docker credential helper. The credentials are stored encrypted and sent to the
nodes. The leader periodically reruns the helpers, verifies all credentials against their registries, and records failures in the
store.
"""
