"""Manages the registry credentials that the whole cluster shares.

Admins store a password, or name a Docker credential helper, for each registry. The credentials are stored encrypted and sent to
the nodes. The leader periodically refreshes those that come from a helper, verifies all of them against their registries, and
records failures in the store.
"""
