"""What the daemon tells the relay over its socket: one JSON line with everything, answered by one line."""

from __future__ import annotations

import msgspec


class RelayPort(msgspec.Struct, frozen=True):
    """`version` of the header; `backends` are (address, port); `sources` are this host's own addresses towards them."""

    version: str
    backends: list[tuple[str, int]]
    sources: list[str] = []


class RelayConfig(msgspec.Struct, frozen=True):
    """All TCP ports of the relay. Without any it ends."""

    ports: dict[int, RelayPort] = {}


class RelayResponse(msgspec.Struct, frozen=True):
    """Ports that cannot be listened at, with the reason."""

    failed: dict[int, str] = {}
