"""Detects whether this process runs in a user namespace. Child processes import this module, so keep its imports light."""

from __future__ import annotations

from functools import cache

_INITIAL_UID_MAP = ["0", "0", "4294967295"]  # see user_namespaces(7)


@cache
def is_in_user_namespace() -> bool:
    """Return whether this process itself runs with subordinate IDs, as in an unprivileged LXC container."""
    try:
        with open("/proc/self/uid_map") as file:
            return file.read().split() != _INITIAL_UID_MAP
    except FileNotFoundError:  # the kernel has no user namespaces
        return False
