"""Grants peer leases: during a manager outage, a replica node promises the primary not to be promoted for a given time.

1. A promise must survive a crash. It is written to disk before it is given, unless a stored reservation covers it.
2. The only manager's node stores a reservation for each of its replicas in advance, so that it can promise while its disk is stalled
   or full. A daemon that starts cannot know what its predecessor promised, so it turns each reservation into a promise.
3. After a reboot, each stored promise restarts with its full duration, because the downtime is unknown.
4. A promise ends when it expires, or earlier with the primary's consent (promise_releases.py).

This node enforces its promises by delaying its own promotion, so they hold whatever any manager or user decides.
"""

from __future__ import annotations

import asyncio
import math
import threading
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path

import msgspec
import structlog
from aiohttp import web

from common.aio.timeouts import wait_event
from common.api import http
from common.errors import Conflict, InvalidArgument, Unavailable
from common.fs.durable import write_file_atomically
from common.identity.tls import PeerIdentity
from common.model import SECOND, VolumePlacement
from common.protocol import wire
from worker.peers.server import PeerRoute
from worker.storage.fencing.held_promises import OfferedPromise
from worker.storage.fencing.lease import boot_id, seconds_since_boot

PROMISE_PATH = "/shoal/v1/promise"
MAX_PROMISE_DURATION = 24 * 3600.0  # seconds
SAVE_RETRY_DELAY = 10.0  # seconds
POLL_INTERVAL = 1.0  # seconds
STALL_ALLOWANCE = 10.0  # seconds for which a primary can renew its lease with one offer

log = structlog.get_logger()


class NoFailoverPromiseRequest(msgspec.Struct, frozen=True):
    """Asks node `to` not to promote its replica of volume `name` for `seconds`. `epoch` is the requesting primary's epoch."""

    to: str
    name: str
    epoch: int = msgspec.field(name="number")
    seconds: float


class PromiseReservation(msgspec.Struct, frozen=True):
    """Allows promises of up to `seconds` to node `primary` without a write."""

    primary: str
    seconds: float


class StoredNoFailoverPromises(msgspec.Struct):
    """Holds the persisted promises and reservations, by volume name.

    `granted` holds (expiry, duration) in seconds, on the clock of boot ID `boot`. `primaries` holds the nodes that received them.
    """

    boot: str = ""
    granted: dict[str, tuple[float, float]] = msgspec.field(name="given", default_factory=dict)
    primaries: dict[str, str] = {}
    reserved: dict[str, PromiseReservation] = {}


@dataclass(frozen=True, eq=False)
class GrantedPromise:
    """Holds what this node has promised for one volume. Each grant creates a new object, even if it extends nothing.

    `primary` is "" if the recipient is unknown or there are several. Such a promise cannot end early.
    """

    primary: str
    expires_at: float
    seconds: float


@dataclass(eq=False)
class VolumePeerLeaseServer:
    """Grants and tracks this node's promises.

    `get_placements` returns the placements by volume name. `has_manager` returns whether a manager is reachable, in which case the
    placements could change at any time. `on_change` is called when the result of `promise_durations` has changed.
    """

    file: Path
    node_id: Callable[[], str]
    get_placements: Callable[[], Mapping[str, VolumePlacement]]
    has_manager: Callable[[], bool]
    clock: Callable[[], float] = seconds_since_boot
    is_only_manager: Callable[[], bool] = lambda: False
    on_change: Callable[[], None] = lambda: None

    def __post_init__(self) -> None:
        self.has_promises = asyncio.Event()
        self._boot = boot_id()
        self._lock = threading.RLock()  # for the promises and reservations; it is never held during I/O
        self._file_lock = threading.Lock()  # a canceled `persist` leaves its thread running
        self._save_lock = asyncio.Lock()
        self._changed = asyncio.Event()
        self._save_needed = asyncio.Event()
        self._has_placements = False
        self._promises: dict[str, GrantedPromise] = {}
        self._stored = self._read_file()
        self._reservations = self._stored.reserved  # those that the file should have
        self._usable_reservations = self._stored.reserved  # those that it certainly has
        self._restore_promises()

    def _read_file(self) -> StoredNoFailoverPromises:
        try:
            return msgspec.json.decode(self.file.read_bytes(), type=StoredNoFailoverPromises)
        except (OSError, msgspec.MsgspecError):
            return StoredNoFailoverPromises(self._boot)

    def _restore_promises(self) -> None:
        stored = self._stored
        for name, (stored_expiry, seconds) in stored.granted.items():
            expires_at = stored_expiry if stored.boot == self._boot else self.clock() + seconds
            self._promises[name] = GrantedPromise(stored.primaries.get(name, ""), expires_at, seconds)
        for name, reservation in stored.reserved.items():
            self._record_promise(name, reservation.primary, reservation.seconds)

    # -- granting

    def grant_no_failover_promise(self, caller: str, promise: NoFailoverPromiseRequest) -> bool:
        """Record a promise in memory, and return whether it must be persisted before it is given. Raises Conflict to refuse it."""
        if promise.to != self.node_id():
            raise Conflict(f"the lease request is addressed to another node ({promise.to})")
        if self.has_manager():
            raise Conflict("lease refused: the replica node is connected to a manager")
        with self._lock:
            if not self._recognizes_primary(promise.name, caller, promise.epoch):
                raise Conflict(
                    f"lease refused: the replica node does not recognize node {caller} as the primary of volume {promise.name}"
                )
            self._record_promise(promise.name, caller, promise.seconds)
            self._changed.set()
            return not self._is_reserved(promise.name, caller, promise.seconds)

    def list_dependent_volumes(self) -> list[VolumePlacement]:
        """Return the volumes whose primary can get no renewal without this node, because it is the only manager and has a replica."""
        if not self.is_only_manager():
            return []
        return [placement for placement in self.get_placements().values() if self._can_promise_for(placement)]

    def _can_promise_for(self, placement: VolumePlacement) -> bool:
        if placement.primary == self.node_id() or not placement.replicas or placement.spec.has_manual_failover:
            return False
        may_start_empty = placement.spec.reprovision and not placement.states  # that needs no promotion
        return not may_start_empty

    def promise_for_reboot(self, placements: Iterable[VolumePlacement]) -> list[OfferedPromise]:
        """Record promises in memory. They must be persisted before they are offered."""
        self._changed.set()
        return self._promise_unasked(placements, lambda placement: placement.reboot_allowance)

    def promise_for_stall(self, placements: Iterable[VolumePlacement]) -> list[OfferedPromise]:
        """Record and return the promises that need no write. Any thread may call this."""
        with self._lock:
            reserved = [
                placement
                for placement in placements
                if self._is_reserved(placement.spec.name, placement.primary, _duration(placement, STALL_ALLOWANCE))
            ]
            return self._promise_unasked(reserved, lambda _: STALL_ALLOWANCE)

    def _promise_unasked(
        self, placements: Iterable[VolumePlacement], get_allowance: Callable[[VolumePlacement], float]
    ) -> list[OfferedPromise]:
        offered = []
        with self._lock:
            for placement in placements:
                seconds = _duration(placement, get_allowance(placement))
                promise = OfferedPromise(placement.spec.name, placement.epoch, seconds)
                if self._recognizes_primary(promise.name, placement.primary, promise.epoch):
                    self._record_promise(promise.name, placement.primary, promise.seconds)
                    offered.append(promise)
        return offered

    def _recognizes_primary(self, name: str, node_id: str, epoch: int) -> bool:
        placement = self.get_placements().get(name)
        if placement is None:
            return False
        return epoch > placement.epoch or (epoch == placement.epoch and placement.primary == node_id)

    def _is_reserved(self, name: str, primary: str, seconds: float) -> bool:
        reservation = self._usable_reservations.get(name)
        return reservation is not None and reservation.primary == primary and reservation.seconds >= seconds

    def _record_promise(self, name: str, primary: str, seconds: float) -> None:
        now = self.clock()
        promise = GrantedPromise(primary, now + seconds, seconds)
        previous = self._promises.get(name)
        if previous is not None and previous.expires_at > now:
            longest = max(promise, previous, key=lambda each: each.expires_at)
            recipient = primary if previous.primary == primary else ""
            promise = GrantedPromise(recipient, longest.expires_at, longest.seconds)
        self._promises[name] = promise

    # -- ending

    def group_promises_by_primary(self) -> dict[str, dict[str, GrantedPromise]]:
        """Return the promises that can end early, by node ID and volume name."""
        groups = defaultdict[str, dict[str, GrantedPromise]](dict)
        with self._lock:
            for name, promise in self._promises.items():
                if promise.primary:
                    groups[promise.primary][name] = promise
        return groups

    def shorten_promises(self, promises: Mapping[str, GrantedPromise], needed: Mapping[str, float]) -> None:
        """Apply a primary's response to the request to release `promises`. It says nothing about any grant since that request."""
        with self._lock:
            for name, promise in promises.items():
                if name not in needed or self._promises.get(name) is not promise:
                    continue
                expires_at = self.clock() + needed[name]
                if expires_at < promise.expires_at:
                    self._promises[name] = GrantedPromise(promise.primary, expires_at, needed[name])
                    self._changed.set()

    def discard_expired_promises(self) -> None:
        now = self.clock()
        with self._lock:
            self._promises = {name: promise for name, promise in self._promises.items() if promise.expires_at > now}

    # -- background work

    def set_desired(self, assignments: wire.Assignments, *, confirmed: bool) -> None:
        self._has_placements = True
        self._changed.set()

    def update_reservations(self) -> None:
        self._reservations = {
            placement.spec.name: PromiseReservation(placement.primary, _duration(placement, STALL_ALLOWANCE))
            for placement in self.list_dependent_volumes()
        }

    async def run(self) -> None:
        """Keep the file current. A later boot must not restart a promise that has ended."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._save_changes(), name="save peer leases")
            await self._track_changes()

    async def _track_changes(self) -> None:
        reported: dict[str, int] = {}
        while True:
            self._changed.clear()
            self.discard_expired_promises()
            if self._has_placements:
                self.update_reservations()
            if self.has_unsaved_changes():
                self._save_needed.set()

            durations = self.promise_durations()
            if durations != reported:
                reported = durations
                self.on_change()
            if durations:
                self.has_promises.set()
            else:
                self.has_promises.clear()
            await wait_event(self._seconds_until_next_check(durations), self._changed)

    def _seconds_until_next_check(self, promised_names: Iterable[str]) -> float | None:
        """Nothing signals a promise from another thread or a change of the managers, so a node with replicas polls."""
        delays = [max(self.seconds_until_promotable(name), 0) for name in promised_names]
        if any(map(self._can_promise_for, self.get_placements().values())):
            delays.append(POLL_INTERVAL)
        return min(delays, default=None)

    async def _save_changes(self) -> None:
        while True:
            await self._save_needed.wait()
            try:
                if self.has_unsaved_changes():
                    await self.persist()
            except OSError as error:
                log.warning("failed to save peer leases, retrying", error=str(error))
                await asyncio.sleep(SAVE_RETRY_DELAY)
            else:
                self._save_needed.clear()
                self._changed.set()  # more may have changed during the write

    def has_unsaved_changes(self) -> bool:
        wanted = self._snapshot()
        return wanted != self._stored or wanted.reserved != self._usable_reservations

    async def persist(self) -> None:
        """Write the promises and reservations durably. Raises OSError."""
        async with self._save_lock:
            await asyncio.to_thread(self._save)

    def _save(self) -> None:
        with self._file_lock:
            with self._lock:
                snapshot = self._snapshot()
                self._usable_reservations = _intersect_reservations(self._usable_reservations, snapshot.reserved)
            self.file.parent.mkdir(parents=True, exist_ok=True)
            write_file_atomically(self.file, msgspec.json.encode(snapshot))
            with self._lock:
                self._stored = snapshot
                self._usable_reservations = snapshot.reserved

    def _snapshot(self) -> StoredNoFailoverPromises:
        with self._lock:
            granted = {name: (promise.expires_at, promise.seconds) for name, promise in self._promises.items()}
            primaries = {name: promise.primary for name, promise in self._promises.items()}
            return StoredNoFailoverPromises(self._boot, granted, primaries, self._reservations)

    # -- queries

    def promise_durations(self) -> dict[str, int]:
        """Return the full duration of each promise in seconds, by volume name."""
        with self._lock:
            return {name: math.ceil(promise.seconds) for name, promise in self._promises.items()}

    def seconds_until_promotable(self, name: str) -> float:
        """Return the seconds until this node's replica may be promoted. Zero or less means that it may be promoted now."""
        with self._lock:  # another thread may have checked the previous placement, and be about to promise
            promise = self._promises.get(name)
        return promise.expires_at - self.clock() if promise else 0.0

    async def wait_until_promotable(self, name: str) -> None:
        if (remaining := self.seconds_until_promotable(name)) > 0:
            log.info("waiting for a peer lease to end before the promotion", volume=name, seconds=round(remaining))
        while (remaining := self.seconds_until_promotable(name)) > 0:  # noqa: ASYNC110 (it may end early)
            await asyncio.sleep(min(remaining, POLL_INTERVAL))

    def route(self) -> PeerRoute:
        return PeerRoute("POST", PROMISE_PATH, self._handle_request)

    async def _handle_request(self, request: web.Request, peer: PeerIdentity) -> web.StreamResponse:
        try:
            promise = msgspec.json.decode(await request.read(), type=NoFailoverPromiseRequest)
        except msgspec.MsgspecError as error:
            raise InvalidArgument(f"invalid lease request: {error}") from None
        if not 0 < promise.seconds <= MAX_PROMISE_DURATION:
            raise InvalidArgument(f"invalid lease duration: {promise.seconds} seconds")
        needs_write = self.grant_no_failover_promise(peer.node_id, promise)
        try:
            if needs_write:
                await self.persist()
        except OSError as error:
            raise Unavailable(f"failed to persist the peer lease: {error.strerror}") from None
        return http.empty_response()


def _duration(placement: VolumePlacement, allowance: float) -> float:
    """Return the seconds that a promise must last if the primary renews its lease with it for `allowance` seconds."""
    return placement.spec.failover_after / SECOND + allowance


def _intersect_reservations(
    old: Mapping[str, PromiseReservation], new: Mapping[str, PromiseReservation]
) -> dict[str, PromiseReservation]:
    """Return what is reserved whether or not the write that replaces `old` with `new` completes."""
    return {
        name: PromiseReservation(reservation.primary, min(reservation.seconds, new[name].seconds))
        for name, reservation in old.items()
        if name in new and new[name].primary == reservation.primary
    }
