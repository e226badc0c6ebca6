"""Grants peer leases: during a manager outage, a replica node promises the primary not to be promoted for a given time.

A promise is written to disk before it is acknowledged, and deleted when it expires. After a reboot, each stored promise restarts with
its full duration, because the downtime is unknown.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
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
from common.model import VolumePlacement
from worker.peers.server import PeerRoute
from worker.storage.fencing.lease import boot_id, seconds_since_boot

PROMISE_PATH = "/shoal/v1/promise"
MAX_PROMISE_DURATION = 24 * 3600.0  # seconds
SAVE_RETRY_DELAY = 10.0  # seconds

log = structlog.get_logger()


class NoFailoverPromiseRequest(msgspec.Struct, frozen=True):
    """Asks node `to` not to promote its replica of volume `name` for `seconds`. `epoch` is the requesting primary's epoch."""

    to: str
    name: str
    epoch: int = msgspec.field(name="number")
    seconds: float


class StoredNoFailoverPromises(msgspec.Struct):
    """Holds the persisted promises. `granted` maps volume names to (expiry, duration) in seconds, on the clock of boot ID `boot`."""

    boot: str = ""
    granted: dict[str, tuple[float, float]] = msgspec.field(name="given", default_factory=dict)


@dataclass(eq=False)
class VolumePeerLeaseServer:
    """Grants and tracks this node's promises.

    `get_placements` returns the placements by volume name. `has_manager` returns whether a manager is reachable, in which case the
    placements could change at any time.
    """

    file: Path
    node_id: Callable[[], str]
    get_placements: Callable[[], Mapping[str, VolumePlacement]]
    has_manager: Callable[[], bool]
    clock: Callable[[], float] = seconds_since_boot

    def __post_init__(self) -> None:
        self._promises = self._load()
        self._save_lock = asyncio.Lock()
        self._promise_granted = asyncio.Event()

    def _load(self) -> StoredNoFailoverPromises:
        boot, now = boot_id(), self.clock()
        try:
            stored = msgspec.json.decode(self.file.read_bytes(), type=StoredNoFailoverPromises)
        except (OSError, msgspec.MsgspecError):
            return StoredNoFailoverPromises(boot)
        if stored.boot == boot:
            return stored
        return StoredNoFailoverPromises(
            boot, {name: (now + seconds, seconds) for name, (_, seconds) in stored.granted.items()}
        )

    def grant_no_failover_promise(self, caller: str, promise: NoFailoverPromiseRequest) -> None:
        """Record a promise in memory. Raises Conflict if this node must refuse it."""
        placement = self.get_placements().get(promise.name)
        if promise.to != self.node_id():
            raise Conflict(f"the lease request is addressed to another node ({promise.to})")
        if self.has_manager():
            raise Conflict("lease refused: the replica node is connected to a manager")
        if (
            placement is None
            or placement.epoch > promise.epoch
            or (placement.epoch == promise.epoch and placement.primary != caller)
        ):
            raise Conflict(
                f"lease refused: the replica node does not recognize node {caller} as the primary of volume {promise.name}"
            )
        now = self.clock()
        granted = dict(self._promises.granted)  # a thread may be encoding the original
        if promise.name not in granted or granted[promise.name][0] < now + promise.seconds:
            granted[promise.name] = now + promise.seconds, promise.seconds
        self._promises = StoredNoFailoverPromises(self._promises.boot, granted)
        self._promise_granted.set()

    def discard_expired_promises(self) -> bool:
        """Remove the expired promises from memory, and return whether there were any."""
        now = self.clock()
        granted = self._promises.granted
        active = {name: entry for name, entry in granted.items() if entry[0] > now}
        self._promises = StoredNoFailoverPromises(self._promises.boot, active)
        return len(active) < len(granted)

    async def run(self) -> None:
        """Delete each promise from disk when it expires, so that a later boot does not restart it."""
        while True:
            self._promise_granted.clear()
            if self.discard_expired_promises():
                await self._persist_with_retries()
            next_expiry = min(map(self.seconds_until_promotable, self._promises.granted), default=None)
            await wait_event(next_expiry, self._promise_granted)

    async def _persist_with_retries(self) -> None:
        while True:
            try:
                await self._persist()
            except OSError as error:
                log.warning("failed to delete expired peer leases, retrying", error=str(error))
                await asyncio.sleep(SAVE_RETRY_DELAY)
            else:
                return

    async def _persist(self) -> None:
        async with self._save_lock:
            await asyncio.to_thread(self._save)

    def _save(self) -> None:
        self.file.parent.mkdir(parents=True, exist_ok=True)
        write_file_atomically(self.file, msgspec.json.encode(self._promises))

    def seconds_until_promotable(self, name: str) -> float:
        """Return the seconds until this node's replica may be promoted. Zero or less means that it may be promoted now."""
        return self._promises.granted.get(name, (0.0, 0.0))[0] - self.clock()

    async def wait_until_promotable(self, name: str) -> None:
        never = asyncio.Event()
        while (remaining := self.seconds_until_promotable(name)) > 0:
            log.info("waiting for a peer lease to expire before the promotion", volume=name, seconds=round(remaining))
            await wait_event(remaining, never)

    def route(self) -> PeerRoute:
        return PeerRoute("POST", PROMISE_PATH, self._handle_request)

    async def _handle_request(self, request: web.Request, peer: PeerIdentity) -> web.StreamResponse:
        try:
            promise = msgspec.json.decode(await request.read(), type=NoFailoverPromiseRequest)
        except msgspec.MsgspecError as error:
            raise InvalidArgument(f"invalid lease request: {error}") from None
        if not 0 < promise.seconds <= MAX_PROMISE_DURATION:
            raise InvalidArgument(f"invalid lease duration: {promise.seconds} seconds")
        self.grant_no_failover_promise(peer.node_id, promise)
        try:
            await self._persist()
        except OSError as error:
            raise Unavailable(f"failed to persist the peer lease: {error.strerror}") from None
        return http.empty_response()
