"""Decides when the connections to a remote container are reset. It performs no I/O and reads no clock.

A node that loses power closes no connections. Its peers would retransmit for 15 minutes, and idle ones would wait forever.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import NamedTuple

from common.protocol.wire import Assignments, Peer
from worker.network.services.service_ports import backend_addresses

MAX_INTERRUPTION = 30.0  # seconds after which a node's outage no longer counts as brief


class TaskAddress(NamedTuple):
    network_id: str
    address: str


class LostAddress(NamedTuple):
    """Selects the connections with an address that are to be reset.

    `released_at` is when the address became free. A connection that has received a packet since then belongs to its next
    owner. `is_reused` means that there is one. `balanced_only` selects only connections through a VIP or a published port.
    """

    network_id: str
    address: str
    released_at: float | None = None
    is_reused: bool = False
    balanced_only: bool = False


class PeerLosses:
    """Follows the peers in a node's assignments. Times are monotonic seconds."""

    def __init__(self) -> None:
        self._assignments = Assignments()
        self._released_at: dict[TaskAddress, float] = {}
        self._down_since: dict[str, float] = {}  # by peer ID
        self._reset_peers: dict[str, Peer] = {}  # as they were when their connections were reset

    @property
    def has_pending(self) -> bool:
        return bool(self._released_at or self._pending_peers())

    def update(self, assignments: Assignments, now: float) -> None:
        before = self._assignments.peers
        peers = assignments.peers
        self._assignments = assignments
        if peers is before:
            return

        for id in before.keys() - peers.keys():
            peer = before[id]
            if peer.network_id in assignments.networks:  # otherwise it is this node that left
                self._released_at |= {TaskAddress(peer.network_id, address): now for address in peer.addresses}
        self._down_since = {id: self._down_since.get(id, now) for id, peer in peers.items() if peer.is_down}
        self._reset_peers = {id: peer for id, peer in self._reset_peers.items() if peers.get(id) == peer}

    def take_released(self) -> list[LostAddress]:
        """Return the addresses of the peers that were removed since the last call, for example after their node rebooted."""
        released = self._released_at
        self._released_at = {}
        in_use = self._backend_addresses() if released else set()
        return [LostAddress(*task, released_at=at, is_reused=task in in_use) for task, at in released.items()]

    def find_suspects(self, now: float) -> set[TaskAddress]:
        """Return the tasks that are lost if they do not respond to a probe.

        A task that may still return is one only if its clients have another task to go to, and it is being replaced or the outage is long.
        """
        suspects = set()
        waiting = set()
        for id, peer in self._pending_peers().items():
            if peer.is_abandoned:
                suspects.add(_task_address(peer))
            elif peer.is_being_replaced or self._is_long_outage(id, now):
                waiting.add(_task_address(peer))
        if waiting:
            suspects |= waiting & self._backend_addresses(of_available_services=True)
        return suspects

    def take_lost(self, unreachable: Collection[TaskAddress], now: float) -> list[LostAddress]:
        """Return the addresses of the lost tasks, once per outage. `unreachable` holds the suspects that did not respond.

        An abandoned task that responds gets time to finish its requests, since perhaps only its daemon is down.
        """
        lost = []
        for id, peer in self._pending_peers().items():
            is_overdue = peer.is_abandoned and self._is_long_outage(id, now)
            if is_overdue or _task_address(peer) in unreachable:
                self._reset_peers[id] = peer
                # A waiting task may return, and would never learn that the connections that it opened were reset.
                lost += [LostAddress(peer.network_id, a, balanced_only=not peer.is_abandoned) for a in peer.addresses]
        return lost

    def _pending_peers(self) -> dict[str, Peer]:
        return {id: self._assignments.peers[id] for id in self._down_since if id not in self._reset_peers}

    def _is_long_outage(self, peer_id: str, now: float) -> bool:
        return now - self._down_since[peer_id] >= MAX_INTERRUPTION

    def _backend_addresses(self, *, of_available_services: bool = False) -> set[TaskAddress]:
        addresses = set()
        for endpoint in self._assignments.endpoints.values():
            if of_available_services and not any(backend.ready for backend in endpoint.backends):
                continue
            for backend in endpoint.backends:
                addresses |= {TaskAddress(endpoint.network_id, address) for address in backend_addresses(backend)}
        return addresses


def _task_address(peer: Peer) -> TaskAddress:
    return TaskAddress(peer.network_id, peer.addresses[0])
