"""Closes idle connections from clients without a certificate, so that they cannot fill the port.

Everybody who reaches the port can open them. One that has brought no request in time is cut, and each is closed after its answer.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from socket import socket
from weakref import WeakSet

from aiohttp import web

from common import http
from common.errors import InvalidArgument, TooLarge
from common.identity.tls import peer_from_request

UNAUTHENTICATED_TIMEOUT = 10.0  # seconds
MAX_UNAUTHENTICATED_BODY = 1 << 16  # bytes that somebody may send who has not shown who he is

_active_transports: WeakSet[asyncio.Transport] = WeakSet()  # those that brought a request


@asynccontextmanager
async def serve_tls(runner: web.AppRunner, at: socket, tls: ssl.SSLContext) -> AsyncIterator[None]:
    """Serve what `runner` does, with the middleware `close_after_answer` or `keep_open`, on a socket for as long as the block lasts."""
    server = runner.server
    assert server is not None

    def create_handler() -> web.RequestHandler:
        made = server()
        loop.call_later(UNAUTHENTICATED_TIMEOUT, _abort_if_idle, made, loop.time() + 2 * handshake)
        return made

    loop, handshake = asyncio.get_running_loop(), UNAUTHENTICATED_TIMEOUT
    listener = await loop.create_server(
        create_handler, sock=at, ssl=tls, backlog=http.BACKLOG, ssl_handshake_timeout=handshake
    )
    try:
        yield
    finally:
        listener.close()


@web.middleware
async def close_after_response(request: web.Request, handler: http.Handler) -> web.StreamResponse:
    """Where the client has no certificate. To be an application's first: what comes after it answers errors, too."""
    if request.transport is None or peer_from_request(request) is not None:
        return await handler(request)
    _active_transports.add(request.transport)
    answer = await handler(request)
    answer.force_close()
    return answer


@web.middleware
async def keep_open(request: web.Request, handler: http.Handler) -> web.StreamResponse:
    """Where people show who they are in another way than by a certificate, to be the next after what checks that."""
    if request.transport is not None:
        _active_transports.add(request.transport)
    return await handler(request)


def check_body_size(request: web.Request) -> None:
    """Raises TooLarge."""
    if request.body_exists and (request.content_length is None or request.content_length > MAX_UNAUTHENTICATED_BODY):
        raise TooLarge(f"a body of at most {MAX_UNAUTHENTICATED_BODY} bytes, with its length, is needed here")


async def read_with_timeout(request: web.Request) -> None:
    """Have the body of an unauthenticated request, which must not take its time. Raises InvalidArgument."""
    try:
        async with asyncio.timeout(UNAUTHENTICATED_TIMEOUT):
            await request.read()
    except TimeoutError:
        raise InvalidArgument(f"the request's body did not come within {UNAUTHENTICATED_TIMEOUT:.0f} seconds") from None


def _abort_if_idle(connection: web.RequestHandler, last: float) -> None:
    """`last`: when its handshake is over in any case; until then there may be no transport yet."""
    transport, loop = connection.transport, asyncio.get_running_loop()
    if transport is None and loop.time() < last:
        loop.call_later(UNAUTHENTICATED_TIMEOUT, _abort_if_idle, connection, last)
    if transport is None or transport.is_closing() or transport in _active_transports:
        return
    session = transport.get_extra_info("ssl_object")
    if session is None or not session.getpeercert():
        transport.abort()
