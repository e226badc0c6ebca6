"""Reports this node's blobs to the managers and queries them for blob sources, over the node's session.

Without a session, blobs come from the upstream registry.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import suppress

from common.errors import Unavailable
from common.ids import random_object_id
from common.protocol import wire
from worker.images.p2p.inventory import LocalBlobInventory, raw_digest

RESPONSE_TIMEOUT = 10.0  # seconds to wait for a manager's reply
RECONNECT_GRACE_PERIOD = 3.0  # seconds to wait for a new session after losing one
FULL_REPORT_JITTER = 2.0  # maximum seconds; many nodes may send full reports together
REPORT_DEBOUNCE = 0.05  # seconds to batch changes
REPORT_INTERVAL = 10.0  # seconds between reports of running downloads
MAX_DIGESTS_PER_MESSAGE = 1000

Send = Callable[[wire.Message], Awaitable[None]]


class BlobLocator:
    """Exchanges blob locations with the managers. Each session runs `report_blobs_to_manager` and calls `receive`."""

    def __init__(self, inventory: LocalBlobInventory) -> None:
        self._inventory = inventory
        self._send: Send | None = None
        self._disconnected_at = -RECONNECT_GRACE_PERIOD  # event loop time when the last session ended
        self._reconnected = asyncio.Event()
        self._pending_requests: dict[str, asyncio.Future[wire.BlobSourceReply]] = {}
        self._changed = asyncio.Event()
        self._reported: dict[bytes, bool] = {}  # raw digest → is public
        self._abandoned: list[bytes] = []
        self._needs_full_report = False

    def schedule_report(self) -> None:
        self._changed.set()

    def report_again(self, digest: str) -> None:
        self._reported.pop(raw_digest(digest), None)
        self._changed.set()

    def report_abandoned_download(self, digest: str) -> None:
        self._abandoned.append(raw_digest(digest))
        self._changed.set()

    @property
    def connected(self) -> bool:
        return self._send is not None

    def receive(self, message: wire.BlobSourceReply | wire.BlobInventoryRequest) -> None:
        match message:
            case wire.BlobSourceReply():
                future = self._pending_requests.get(message.id)
                if future is not None and not future.done():
                    future.set_result(message)
            case wire.BlobInventoryRequest():
                self._needs_full_report = True
                self._changed.set()

    async def _wait_for_session(self) -> Send:
        """Return the current session's send function, waiting briefly if one was just lost. Raises Unavailable."""
        with suppress(TimeoutError):
            async with asyncio.timeout_at(self._disconnected_at + RECONNECT_GRACE_PERIOD):
                while self._send is None:
                    self._reconnected.clear()
                    await self._reconnected.wait()
        if self._send is None:
            raise Unavailable("cannot locate the blob: not connected to a manager")
        return self._send

    async def find_source(
        self,
        digest: str,
        *,
        authorized: bool = False,
        public: bool = False,
        avoid: Iterable[str] = (),
        upstream: bool = True,
        seed: bool = True,
    ) -> wire.BlobSourceReply:
        """Request a source for a blob. Raises Unavailable if no manager responds."""
        request = wire.BlobSourceRequest(
            id=random_object_id(),
            digest=raw_digest(digest),
            authorized=authorized,
            public=public,
            avoid=[*avoid],
            upstream=upstream,
            joins=seed,
        )
        try:
            async with asyncio.timeout(RESPONSE_TIMEOUT):
                while True:
                    with suppress(ConnectionError):
                        return await self._request(await self._wait_for_session(), request)
                    await asyncio.sleep(REPORT_DEBOUNCE)  # the session closed; retry on the next one
        except TimeoutError:
            raise Unavailable("cannot locate the blob: the request to the manager timed out") from None

    async def _request(self, send: Send, request: wire.BlobSourceRequest) -> wire.BlobSourceReply:
        """Send a request and wait for its reply. Raises ConnectionError if the session closes first."""
        future: asyncio.Future[wire.BlobSourceReply] = asyncio.get_running_loop().create_future()
        self._pending_requests[request.id] = future
        try:
            await send(request)
            return await future
        finally:
            del self._pending_requests[request.id]

    async def report_blobs_to_manager(self, send: Send) -> None:
        """Report the node's blobs for the duration of a session."""
        self._reported, self._send = {}, send
        self._reconnected.set()
        try:
            await asyncio.sleep(random.random() * FULL_REPORT_JITTER)
            while True:
                await self._send_report(send)
                with suppress(TimeoutError):
                    async with asyncio.timeout(REPORT_INTERVAL):
                        await self._changed.wait()
                        await asyncio.sleep(
                            random.random() * FULL_REPORT_JITTER if self._needs_full_report else REPORT_DEBOUNCE
                        )
        finally:
            self._send = None
            self._disconnected_at = asyncio.get_running_loop().time()
            for future in self._pending_requests.values():
                if not future.done():
                    future.set_exception(ConnectionResetError("manager session closed"))

    async def _send_report(self, send: Send) -> None:
        self._changed.clear()
        if self._needs_full_report:
            self._reported, self._needs_full_report = {}, False
        held = await self._inventory.public_flag_by_digest()
        gained = [digest for digest, public in held.items() if self._reported.get(digest) != public]
        receiving = self._inventory.downloading()
        active = {blob.digest for blob in receiving}  # reporting these as lost would deregister the downloads
        lost = [*self._abandoned, *(digest for digest in self._reported if digest not in held and digest not in active)]
        self._abandoned.clear()
        self._reported = held
        for digests in _batches(lost):
            await send(wire.BlobInventory(lost=digests))
        for digests in _batches(gained):
            public = [digest for digest in digests if held[digest]]
            await send(wire.BlobInventory(public=public, private=[digest for digest in digests if not held[digest]]))
        if receiving:
            await send(wire.BlobInventory(receiving=receiving[:MAX_DIGESTS_PER_MESSAGE]))


def _batches(digests: list[bytes]) -> Iterator[list[bytes]]:
    for start in range(0, len(digests), MAX_DIGESTS_PER_MESSAGE):
        yield digests[start : start + MAX_DIGESTS_PER_MESSAGE]
