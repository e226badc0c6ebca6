"""Tracks the promises on which a primary relies, so that it can give them up safely.

A promise is either requested by the primary or offered by a replica's node (promise_offers.py). An offered promise never extends
a lease by itself. It only stands in for that node's response to each renewal, so no lease ends later than one failover timeout from
now. Offers survive a restart of the daemon (offer_file.py). Forgetting one is safe, but finding one that was given up is not, so it
is deleted from the file before any other node can learn that it has ended.

A node whose disk is restored forgets its offers, and never asks for their release. Each new session therefore ends all offers, and
until then the manager waits as long as an offer can last (manager/loops/volumes/failover_decision.py).
"""

from __future__ import annotations

import math
import threading
from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple

import msgspec

from common.errors import Conflict
from common.ids import random_object_id
from common.model import SECOND, VolumePlacement
from worker.storage.fencing.offer_file import HeldOffer, OfferFile


class OfferTicket(msgspec.Struct, frozen=True):
    """Dates an offer, which may be delayed arbitrarily. A node obtains it before it promises.

    `issued_at` is a time on the primary's clock, which is meaningful only to the daemon `instance`.
    """

    instance: str
    issued_at: float


class OfferedPromise(msgspec.Struct, frozen=True):
    """States that the sender does not promote its replica of volume `name` for `seconds`."""

    name: str
    epoch: int
    seconds: float


class PromiseOffer(msgspec.Struct, frozen=True):
    ticket: OfferTicket
    promises: list[OfferedPromise]


class PromiseReleaseRequest(msgspec.Struct, frozen=True):
    """Asks node `to` to give up the sender's promises for these volumes."""

    to: str
    names: list[str]


class PromiseReleaseResponse(msgspec.Struct, frozen=True):
    """Holds the seconds for which the primary still relies on each promise, by volume name. It omits those that it cannot tell."""

    seconds: dict[str, float]


class _Renewals(NamedTuple):
    """Holds the start of a volume's last renewal, and the latest time until which any of its renewals needs the promises."""

    started_at: float
    needed_until: float


def list_promising_nodes(placement: VolumePlacement) -> list[str]:
    """Return the IDs of the nodes that could replace the primary. A renewal needs a promise from each."""
    return sorted({*placement.replicas, *placement.addresses} - {placement.primary})


class HeldPromises:
    def __init__(self, clock: Callable[[], float], file: OfferFile) -> None:
        self._clock = clock
        self._file = file
        self._lock = threading.Lock()  # for changes to the offers and their file
        self._instance = random_object_id()
        self._created_at = clock()
        self._offers = {(offer.node_id, offer.name): offer for offer in file.load()}
        self._session_began_at = 0.0
        self._released_at: dict[str, float] = {}  # by node ID
        self._renewals: dict[str, _Renewals] = {}  # by volume name

    def issue_ticket(self) -> OfferTicket:
        return OfferTicket(self._instance, self._clock())

    def begin_session(self) -> None:
        """End all offers and tickets. Call this after a manager's Welcome, before the first heartbeat.

        Any thread may call it. Raises Unavailable, and the session must then not be used.
        """
        with self._lock:
            self._file.delete()
            self._offers = {}
            self._session_began_at = self._clock()

    def accept_offer(self, node_id: str, offer: PromiseOffer) -> None:
        """Raises Conflict if the node may already have ended these promises."""
        ticket = offer.ticket
        with self._lock:
            ended_at = max(self._released_at.get(node_id, 0.0), self._session_began_at)
            if ticket.instance != self._instance or not ended_at < ticket.issued_at <= self._clock():
                raise Conflict("promise refused: its ticket is outdated")
            for promise in offer.promises:
                expires_at = ticket.issued_at + promise.seconds
                self._offers[node_id, promise.name] = HeldOffer(node_id, promise.name, promise.epoch, expires_at)
            self._file.save([*self._offers.values()])

    def list_nodes_without_offer(self, placement: VolumePlacement) -> list[str]:
        """Return the nodes that a renewal must ask, because no offer of theirs lasts for another failover timeout."""
        return [node_id for node_id in list_promising_nodes(placement) if not self._has_offer(placement, node_id)]

    def _has_offer(self, placement: VolumePlacement, node_id: str) -> bool:
        offer = self._offers.get((node_id, placement.spec.name))
        if offer is None or offer.epoch != placement.epoch:
            return False
        return offer.expires_at >= self._clock() + placement.spec.failover_after / SECOND

    def begin_renewal(self, placement: VolumePlacement) -> float:
        """Record that a renewal starts now, and return the time. It counts even if it fails, because a response may arrive late."""
        now = self._clock()
        needed_until = max(self._find_renewals(placement).needed_until, now + placement.spec.failover_after / SECOND)
        self._renewals[placement.spec.name] = _Renewals(now, needed_until)
        return now

    def _find_renewals(self, placement: VolumePlacement) -> _Renewals:
        """The previous daemon may have renewed the lease until the moment it exited."""
        inherited = _Renewals(self._created_at, self._created_at + placement.failover_timeout / SECOND)
        return self._renewals.get(placement.spec.name, inherited)

    def release(
        self, node_id: str, names: Iterable[str], placements: Mapping[str, VolumePlacement], last_leader_ack: float
    ) -> PromiseReleaseResponse:
        """Forget the node's offers, including those in transit, and report for how long the leases still need its promises.

        A lease needs none if the leader has renewed it since, or if this node has had no lease since its boot.
        Raises Unavailable, and the promises are then still held.
        """
        self._end_offers(node_id)
        now = self._clock()

        seconds: dict[str, float] = {}
        for placement in (placements[name] for name in names if name in placements):
            renewals = self._find_renewals(placement)
            if not last_leader_ack or last_leader_ack > renewals.started_at:
                seconds[placement.spec.name] = 0
            else:
                seconds[placement.spec.name] = max(math.ceil(renewals.needed_until - now), 0)
        return PromiseReleaseResponse(seconds)

    def _end_offers(self, node_id: str) -> None:
        with self._lock:
            self._file.delete()  # replacing it could fail and leave the node's offers in place
            self._released_at[node_id] = self._clock()
            self._offers = {key: offer for key, offer in self._offers.items() if offer.node_id != node_id}
            if self._offers:
                self._file.save([*self._offers.values()])
