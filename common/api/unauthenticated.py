"""Serves TLS ports, which anyone who reaches them can connect to, and states the limits for clients that have not authenticated.

Such a connection is aborted if no request arrives in time, and closed after the first response. Its work is rationed
(anonymous_budget.py).
"""

from __future__ import annotations

import asyncio
import resource
import ssl
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from socket import socket

from aiohttp import web

from common.api import http
from common.api.anonymous_budget import AnonymousConnections
from common.api.anonymous_connection import AnonymousConnection, AnonymousListener
from common.api.http_connection import mark_authenticated
from common.errors import InvalidArgument, TooLarge

BODY_TIMEOUT = 10.0  # seconds
MAX_UNAUTHENTICATED_BODY = 1 << 16  # bytes
MAX_UNAUTHENTICATED_HEAD = 1 << 16  # bytes of URL and headers
MAX_TOKEN_REQUEST_HEAD = 4 << 20  # the same on the API's port, where a token arrives with filters and build arguments
ACCEPT_BATCH = 32  # connections per iteration of the event loop
_FILES_PER_CONNECTION = 8  # leaves most descriptors to the other ports and to the process's own work


@asynccontextmanager
async def serve_tls(
    runner: web.AppRunner, sock: socket, tls: ssl.SSLContext, max_head_size: int = MAX_UNAUTHENTICATED_HEAD
) -> AsyncIterator[None]:
    """Serve `runner` over TLS during the block. An app that accepts other credentials than certificates needs `admit_request`."""
    listener = _create_listener(runner, tls, max_head_size)
    create_connection = partial(AnonymousConnection, listener)
    server = await asyncio.get_running_loop().create_server(create_connection, sock=sock, backlog=ACCEPT_BATCH)
    async with AsyncExitStack() as cleanup:
        cleanup.callback(listener.connections.abort_all)  # the runner knows only those that finished their handshake
        cleanup.callback(server.close)
        cleanup.push_async_callback(http.stop_accepting, [server])
        sock.listen(http.BACKLOG)  # asyncio has one setting for both the batch and the kernel's queue
        yield


async def serve_tls_connection(runner: web.AppRunner, sock: socket, tls: ssl.SSLContext) -> None:
    """Like `serve_tls`, but start serving one connected socket. The caller limits the number of connections."""
    create_connection = partial(AnonymousConnection, _create_listener(runner, tls, MAX_UNAUTHENTICATED_HEAD))
    await asyncio.get_running_loop().connect_accepted_socket(create_connection, sock)


def _create_listener(runner: web.AppRunner, tls: ssl.SSLContext, max_head_size: int) -> AnonymousListener:
    assert runner.server is not None
    files, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    connections = AnonymousConnections(min(http.BACKLOG, files // _FILES_PER_CONNECTION))
    return AnonymousListener(runner.server, tls, connections, max_head_size)


@web.middleware
async def admit_request(request: web.Request, handler: http.Handler) -> web.StreamResponse:
    """Lift the limits for anonymous clients. Install this right after the middleware that checks credentials."""
    mark_authenticated(request)
    return await handler(request)


def check_body_size(request: web.Request) -> None:
    """Raise TooLarge if the body is too large or its length is unknown."""
    if request.body_exists and (request.content_length is None or request.content_length > MAX_UNAUTHENTICATED_BODY):
        raise TooLarge(f"request body must have a Content-Length of at most {MAX_UNAUTHENTICATED_BODY} bytes")


async def read_body_with_timeout(request: web.Request) -> None:
    """Read the body of an unauthenticated request. Raises InvalidArgument on timeout."""
    try:
        async with asyncio.timeout(BODY_TIMEOUT):
            await request.read()
    except TimeoutError:
        raise InvalidArgument(f"timed out reading the request body after {BODY_TIMEOUT:.0f} seconds") from None
