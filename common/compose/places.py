"""Places that a build takes its files from, as compose files write them."""

from __future__ import annotations

SERVICE_PREFIX = "service:"  # the image of another service
_REMOTE_PREFIXES = ("git@", "github.com/")


def is_local_context(place: str) -> bool:
    """Whether it is a folder of this machine, and not an address, an image or a service."""
    return "://" not in place and not place.startswith((*_REMOTE_PREFIXES, SERVICE_PREFIX))
