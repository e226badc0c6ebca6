"""Defines the protocol between the daemon and the relay: one JSON line with the full config, and one line in response."""

from __future__ import annotations

import msgspec

IPV6_TO_IPV4 = "none"  # as a `version`: send no header, and listen only on IPv6, because the kernel forwards IPv4
OUTSIDE_CLIENT_DSCP = 3  # from the pool for local use (RFC 2474); see worker/network/services/relayed_clients.py


class RelayPortConfig(msgspec.Struct, frozen=True):
    """Configures one port: the PROXY protocol `version`, the `backends` as (address, port), and the local `sources` to connect from."""

    version: str
    backends: list[tuple[str, int]]
    sources: list[str] = []


class PortRelayConfig(msgspec.Struct, frozen=True):
    """Lists all TCP ports of the relay. An empty config makes the relay exit."""

    ports: dict[int, RelayPortConfig] = {}


class RelayBindErrors(msgspec.Struct, frozen=True):
    """Reports the ports that could not be bound, each with the reason. Relays before 0.8.0 do not set `marks_clients`."""

    failed: dict[int, str] = {}
    marks_clients: bool = False
