"""Tracks builds by their client-assigned ids, for cancellation and for contexts uploaded in a separate request."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from aiohttp import web

from common.aio.rendezvous import OFFER_TIMEOUT, Rendezvous
from common.aio.timeouts import wait_event
from common.errors import NotFound, Unavailable

UPLOAD_REQUEST = "upload-request"  # value of `remote`, and prefix of the upload's build id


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
        """Register a build for the duration of the block. Raises Unavailable if it is canceled."""
        try:
            async with asyncio.timeout(None) as timeout:
                self._running[id] = timeout
                yield
        except TimeoutError:
            if not timeout.expired():
                raise
            raise Unavailable("build canceled") from None
        finally:
            if self._running.get(id) is timeout:
                del self._running[id]

    def cancel(self, id: str) -> None:
        if timeout := self._running.get(id):
            timeout.reschedule(asyncio.get_running_loop().time())

    async def offer_context(self, id: str, request: web.Request) -> None:
        """Offer a request body as a build's context and wait until it has been read. Raises NotFound if no build claims it."""
        upload = _ContextUpload(request)
        with self._uploads.offer(id, upload):
            if not await wait_event(OFFER_TIMEOUT, upload.claimed):
                raise NotFound(f"timed out waiting for build {id!r} to request the uploaded context")
        await upload.consumed.wait()

    @asynccontextmanager
    async def claim_context(self, id: str) -> AsyncIterator[web.Request]:
        """Yield the request that carries the build's context. Raises NotFound if it does not arrive in time."""
        try:
            upload = await self._uploads.get(id)
        except TimeoutError:
            raise NotFound(f"timed out waiting for the context of build {id!r}") from None
        upload.claimed.set()
        try:
            yield upload.request
        finally:
            upload.consumed.set()
