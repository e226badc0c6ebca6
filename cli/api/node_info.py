"""Reads Shoal's additions to the response of GET /info."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any


def is_development_node(info: Mapping[str, Any]) -> bool:
    """Return whether the daemon runs with the `dev` setting. Docker Engine omits the field."""
    return info.get("Development") is True
