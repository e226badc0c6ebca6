"""Runs web applications and background tasks for the duration of a block."""

import asyncio
import ssl
from collections.abc import AsyncIterator, Coroutine
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from aiohttp import web


@asynccontextmanager
async def serving(
    app: web.Application, at: Path | int = 0, tls: ssl.SSLContext | None = None, *, cancel: bool = False
) -> AsyncIterator[str]:
    """Serve `app` on a UNIX socket or a loopback port (0 picks a free one) and yield host:port, or "" for a socket.

    With `cancel`, a handler is canceled when its client disconnects.
    """
    runner = web.AppRunner(app, access_log=None, shutdown_timeout=0.1, handler_cancellation=cancel)
    await runner.setup()
    try:
        unix = isinstance(at, Path)
        site = web.UnixSite(runner, at) if unix else web.TCPSite(runner, "127.0.0.1", at, ssl_context=tls)
        await site.start()
        yield "" if unix else "{}:{}".format(*runner.addresses[0][:2])
    finally:
        await runner.cleanup()


@asynccontextmanager
async def background_tasks(*coroutines: Coroutine[Any, Any, object]) -> AsyncIterator[list[asyncio.Future[object]]]:
    tasks = [*map(asyncio.ensure_future, coroutines)]
    try:
        yield tasks
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


def chunked_response(body: bytes, status: int = 200) -> web.Response:
    """Return a response that is sent byte by byte. The event loop runs in between, so a client receives partial data."""

    async def generate_chunks() -> AsyncIterator[bytes]:
        for byte in body:
            yield bytes([byte])
            await asyncio.sleep(0)

    return web.Response(body=generate_chunks(), status=status)
