"""Extends the archive endpoints for a remote `shoal watch` (worker/engine/synced_mounts.py)."""

# In a response: the space-separated volumes in which a failover would keep the synced files. Only a client that warns about those, and
# therefore sends `syncReplicated`, is allowed to change them.
REPLICATED_VOLUMES_HEADER = "X-Shoal-Replicated-Volumes"
