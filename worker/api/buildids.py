"""Builds by the ids that clients give them: cancelling one, and its context in a request of its own."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from aiohttp import web

from common.errors import NotFound, Unavailable
from common.rendezvous import OFFER_TIMEOUT, Rendezvous
from common.within import wait_event

UPLOAD_REQUEST = (
    "upload-request"  # in the place of a remote context's address, and before the build's id where the context comes
)


class _ContextUpload:
    def __init__(self, request: web.Request) -> None:
        self.request = request
        self.claimed, self.consumed = asyncio.Event(), asyncio.Event()


class BuildTracker:
    def __init__(self) -> None:
        self._running: dict[str, asyncio.Timeout] = {}
        self._uploads: Rendezvous[_ContextUpload] = Rendezvous()

    @asynccontextmanager
    async def track(self, id: str) -> AsyncIterator[None]:
        """The build's work. Raises Unavailable where it is cancelled."""
        try:
            async with asyncio.timeout(None) as limit:
                self._running[id] = limit
                yield
        except TimeoutError:
            if not limit.expired():
                raise
            raise Unavailable("the build was cancelled") from None
        finally:
            if self._running.get(id) is limit:
                del self._running[id]

    def cancel(self, id: str) -> None:
        """Nothing happens where it has ended."""
        if limit := self._running.get(id):
            limit.reschedule(asyncio.get_running_loop().time())

    async def offer_context(self, id: str, request: web.Request) -> None:
        """Until the build has read the request's body. Raises NotFound where none comes for it."""
        upload = _ContextUpload(request)
        with self._uploads.offer(id, upload):
            if not await wait_event(OFFER_TIMEOUT, upload.claimed):
                raise NotFound(f"no build {id!r} asked for this context")
        await upload.consumed.wait()

    @asynccontextmanager
    async def claim_context(self, id: str) -> AsyncIterator[web.Request]:
        """The request with the build's context. Raises NotFound where it does not come."""
        try:
            upload = await self._uploads.get(id)
        except TimeoutError:
            raise NotFound(f"the context of the build {id!r} did not come") from None
        upload.claimed.set()
        try:
            yield upload.request
        finally:
            upload.consumed.set()
