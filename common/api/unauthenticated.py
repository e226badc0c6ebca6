"""Limits connections from clients without a certificate, so that they cannot exhaust the server.

Anyone who reaches the port can connect. Such a connection is aborted if no request arrives in time, and closed after the first
response.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from socket import socket
from weakref import WeakSet

from aiohttp import web

from common.api import http
from common.errors import InvalidArgument, TooLarge
from common.identity.tls import peer_from_request

UNAUTHENTICATED_TIMEOUT = 10.0  # seconds
MAX_UNAUTHENTICATED_BODY = 1 << 16  # bytes

_active_transports: WeakSet[asyncio.Transport] = WeakSet()  # connections that have sent a request


@asynccontextmanager
async def serve_tls(runner: web.AppRunner, sock: socket, tls: ssl.SSLContext) -> AsyncIterator[None]:
    """Serve `runner` over TLS during the block. Its app must use `close_if_unauthenticated` or `exempt_from_auth_timeout`."""
    create_handler = partial(_create_handler_with_timeout, runner.server)
    listener = await asyncio.get_running_loop().create_server(
        create_handler, sock=sock, ssl=tls, backlog=http.BACKLOG, ssl_handshake_timeout=UNAUTHENTICATED_TIMEOUT
    )
    try:
        yield
    finally:
        listener.close()


async def serve_tls_connection(runner: web.AppRunner, sock: socket, tls: ssl.SSLContext) -> None:
    """Like `serve_tls`, but for one connected socket. It returns after the handshake, or closes the socket and raises OSError."""
    create_handler = partial(_create_handler_with_timeout, runner.server)
    await asyncio.get_running_loop().connect_accepted_socket(
        create_handler, sock, ssl=tls, ssl_handshake_timeout=UNAUTHENTICATED_TIMEOUT
    )


def _create_handler_with_timeout(server: web.Server | None) -> web.RequestHandler:
    assert server is not None
    loop = asyncio.get_running_loop()
    handler = server()
    loop.call_later(UNAUTHENTICATED_TIMEOUT, _abort_if_idle, handler, loop.time() + 2 * UNAUTHENTICATED_TIMEOUT)
    return handler


@web.middleware
async def close_if_unauthenticated(request: web.Request, handler: http.Handler) -> web.StreamResponse:
    """Close the connection after the response, including an error, if the client has no certificate."""
    if request.transport is None or peer_from_request(request) is not None:
        return await handler(request)
    _active_transports.add(request.transport)
    response = await http.error_middleware(request, handler)
    response.force_close()
    return response


@web.middleware
async def exempt_from_auth_timeout(request: web.Request, handler: http.Handler) -> web.StreamResponse:
    """Exempt the connection from the timeout. Install this right after a middleware that checks non-certificate credentials."""
    if request.transport is not None:
        _active_transports.add(request.transport)
    return await handler(request)


def check_body_size(request: web.Request) -> None:
    """Raise TooLarge if the body is too large or its length is unknown."""
    if request.body_exists and (request.content_length is None or request.content_length > MAX_UNAUTHENTICATED_BODY):
        raise TooLarge(f"request body must have a Content-Length of at most {MAX_UNAUTHENTICATED_BODY} bytes")


async def read_body_with_timeout(request: web.Request) -> None:
    """Read the body of an unauthenticated request. Raises InvalidArgument on timeout."""
    try:
        async with asyncio.timeout(UNAUTHENTICATED_TIMEOUT):
            await request.read()
    except TimeoutError:
        raise InvalidArgument(
            f"timed out reading the request body after {UNAUTHENTICATED_TIMEOUT:.0f} seconds"
        ) from None


def _abort_if_idle(connection: web.RequestHandler, deadline: float) -> None:
    """Abort an idle unauthenticated connection. Until the handshake's `deadline`, it may not have a transport yet."""
    transport, loop = connection.transport, asyncio.get_running_loop()
    if transport is None and loop.time() < deadline:
        loop.call_later(UNAUTHENTICATED_TIMEOUT, _abort_if_idle, connection, deadline)
    if transport is None or transport.is_closing() or transport in _active_transports:
        return
    session = transport.get_extra_info("ssl_object")
    if session is None or not session.getpeercert():
        transport.abort()
