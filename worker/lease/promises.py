"""What a node with a copy of a volume promises to the volume's home while no manager is there: not to take its place for a while.

They are on disk before they are given. After the machine was started anew each lasts as long as it did at first: nobody knows for how long
the machine was off.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from pathlib import Path

import msgspec
from aiohttp import web

from common import http
from common.durable import write_file
from common.errors import Conflict, InvalidArgument, Unavailable
from common.identity.tls import Peer
from common.model import VolumeHome
from common.within import wait_event
from worker.lease.lease import boot_id, boot_time
from worker.sharing.server import PeerRoute

PROMISE_PATH = "/shoal/v1/promise"
MAX_PROMISE_DURATION = 24 * 3600.0  # seconds that one can last


class PromiseRequest(msgspec.Struct, frozen=True):
    """To node `to`: volume `name`, of which the asker is the home with this number, is not to start from a copy for so many seconds."""

    to: str
    name: str
    number: int
    seconds: float


class StoredPromises(msgspec.Struct):
    """`given`: by the volume's name, until when by the machine's clock, and for how many seconds."""

    boot: str = ""
    given: dict[str, tuple[float, float]] = {}


class PeerLeaseServer:
    """`homes`: those that this node knows of, by the volume's name. `has_manager`: one may tell it of others at any moment."""

    def __init__(
        self,
        file: Path,
        node_id: Callable[[], str],
        homes: Callable[[], Mapping[str, VolumeHome]],
        has_manager: Callable[[], bool],
        clock: Callable[[], float] = boot_time,
    ) -> None:
        self._node_id = node_id
        self._get_placements = homes
        self._has_manager = has_manager
        self._clock = clock
        self._file = file
        self._promises = self._load()
        self._save_lock = asyncio.Lock()

    # -- giving and keeping

    def _load(self) -> StoredPromises:
        boot, now = boot_id(), self._clock()
        try:
            kept = msgspec.json.decode(self._file.read_bytes(), type=StoredPromises)
        except (OSError, msgspec.MsgspecError):
            return StoredPromises(boot)
        if kept.boot == boot:
            return kept
        return StoredPromises(boot, {name: (now + seconds, seconds) for name, (_, seconds) in kept.given.items()})

    def grant_promise(self, asker: str, wish: PromiseRequest) -> None:
        """In memory. Raises Conflict where this node cannot promise."""
        home = self._get_placements().get(wish.name)
        if wish.to != self._node_id():
            raise Conflict(f"this is not node {wish.to}")
        if self._has_manager():
            raise Conflict("this node hears a manager, and managers decide about the homes of volumes")
        if home is None or home.number > wish.number or (home.number == wish.number and home.node_id != asker):
            raise Conflict(f"as far as this node knows, node {asker} is not the home of volume {wish.name}")
        now = self._clock()
        given = {name: kept for name, kept in self._promises.given.items() if kept[0] > now}
        if wish.name not in given or given[wish.name][0] < now + wish.seconds:
            given[wish.name] = now + wish.seconds, wish.seconds
        self._promises = StoredPromises(self._promises.boot, given)

    def _save(self) -> None:
        self._file.parent.mkdir(parents=True, exist_ok=True)
        write_file(self._file, msgspec.json.encode(self._promises))

    def time_remaining(self, name: str) -> float:
        """Seconds for which no copy of the volume may take its home's place; not above 0: one may."""
        return self._promises.given.get(name, (0.0, 0.0))[0] - self._clock()

    async def wait_until_promotable(self, name: str) -> None:
        """Return once a copy of the volume may take its home's place."""
        never = asyncio.Event()
        while (left := self.time_remaining(name)) > 0:
            await wait_event(left, never)

    def route(self) -> PeerRoute:
        return PeerRoute("POST", PROMISE_PATH, self._handle_request)

    async def _handle_request(self, request: web.Request, peer: Peer) -> web.StreamResponse:
        try:
            wish = msgspec.json.decode(await request.read(), type=PromiseRequest)
        except msgspec.MsgspecError as error:
            raise InvalidArgument(f"invalid message: {error}") from None
        if not 0 < wish.seconds <= MAX_PROMISE_DURATION:
            raise InvalidArgument(f"nothing can be promised for {wish.seconds} seconds")
        self.grant_promise(peer.node_id, wish)
        try:
            async with self._save_lock:
                await asyncio.to_thread(self._save)
        except OSError as error:
            raise Unavailable(f"this node cannot keep a promise: {error.strerror}") from None
        return http.empty_response()
