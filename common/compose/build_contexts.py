"""Classifies the build contexts that a compose file can name."""

from __future__ import annotations

SERVICE_PREFIX = "service:"  # refers to the image of another service
_REMOTE_PREFIXES = ("git@", "github.com/")


def is_local_build_context(context: str) -> bool:
    """Return whether the context is a local directory, as opposed to a URL, an image or a service."""
    return "://" not in context and not context.startswith((*_REMOTE_PREFIXES, SERVICE_PREFIX))
