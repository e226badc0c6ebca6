"""Explains why a port of a container accepts no connections."""

from __future__ import annotations

from collections.abc import Collection

MAX_LISTED_PORTS = 5


def format_ports(ports: Collection[int]) -> str:
    """Return a phrase such as "port 80" or "ports 80, 443"."""
    numbers = ", ".join(map(str, sorted(ports)[:MAX_LISTED_PORTS]))
    return f"port {numbers}" if len(ports) == 1 else f"ports {numbers}"
