"""Keeps two nodes from starting their first handshake at the same moment. It performs no I/O and reads no clock.

Nodes learn of each other simultaneously, and a new peer's keepalive starts a handshake. Handshakes that cross cancel each other
until the retry after 5 seconds. With wireguard-go, they can also leave a session that works in only one direction for 15 seconds.
The node with the greater key therefore enables its keepalive later. Data still starts a handshake immediately.
"""

from __future__ import annotations

from collections.abc import Mapping
from math import inf

from msgspec.structs import replace

from worker.network.wireguard.config import WireGuardPeer

KEEPALIVE_DELAY = 0.5  # seconds


class HandshakeOrder:
    """Remembers the device's `peers` by public key, with their final settings. Times are monotonic seconds."""

    def __init__(self) -> None:
        self.peers: Mapping[str, WireGuardPeer] = {}
        self._delayed_until: dict[str, float] = {}

    def stagger(self, peers: Mapping[str, WireGuardPeer], own_key: str, now: float) -> dict[str, WireGuardPeer]:
        """Record the full set of peers, and return them as they should be configured now."""
        for key in peers.keys() - self.peers.keys():
            if key < own_key:
                self._delayed_until[key] = inf
        self._delayed_until = {key: at for key, at in self._delayed_until.items() if key in peers and at > now}
        self.peers = peers
        return {**peers, **{key: replace(peers[key], keepalive=0) for key in self._delayed_until}}

    def record_applied(self, now: float) -> None:
        """Start the delay of the new peers. Creating the device can take longer than the delay itself."""
        self._delayed_until = {key: min(at, now + KEEPALIVE_DELAY) for key, at in self._delayed_until.items()}

    def seconds_until_due(self, now: float) -> float:
        """Return when `stagger` must be called again, which is infinite if no keepalive is delayed."""
        return max(min(self._delayed_until.values(), default=inf) - now, 0)
