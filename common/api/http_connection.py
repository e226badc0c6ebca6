"""Applies the rules that every HTTP server has before routing: the path limit, and the limits for anonymous clients.

A request is anonymous if it arrives on a TLS port without a client certificate, until `mark_authenticated` is called for it. Its
response closes the connection.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

import msgspec
from aiohttp import StreamReader, web

from common.api.anonymous_connection import (
    MIN_TRANSFER_COST,
    READ_SIZE,
    AnonymousConnection,
    find_anonymous_connection,
)
from common.errors import Unauthorized

MAX_PATH_LENGTH = 2048  # bytes, without the query; aiohttp's router takes quadratic time
ANONYMOUS: web.RequestKey[bool] = web.RequestKey("anonymous", bool)
_BODY_BYTES_PER_FRAMING_BYTE = 16  # chunked encoding adds less than this share to a body, unless the chunks are tiny

_BaseHandler = Callable[[web.BaseRequest], Awaitable[web.StreamResponse]]


def is_anonymous(request: web.BaseRequest) -> bool:
    return bool(request.get(ANONYMOUS))


def mark_authenticated(request: web.BaseRequest) -> None:
    """Record that the request has a valid credential, and lift the limits of its connection."""
    request[ANONYMOUS] = False
    if isinstance(request.protocol, HttpConnection):
        request.protocol.admit()


class HttpConnection(web.RequestHandler):
    def __init__(self, server: web.Server) -> None:
        super().__init__(server, loop=asyncio.get_running_loop(), **server._kwargs)
        self._anonymous: AnonymousConnection | None = None  # until the client has authenticated
        self._needs_credential = False  # in each request, because a front proxy sends many clients' on one connection
        self._received = 0  # bytes
        self._first_body: StreamReader | None = None

    @property
    def is_anonymous(self) -> bool:
        return self._anonymous is not None

    def admit(self) -> None:
        anonymous = self._anonymous
        self._anonymous = None
        self._first_body = None
        if anonymous is not None:
            anonymous.admit()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._anonymous = find_anonymous_connection(transport)
        if transport.get_extra_info("peercert"):
            self.admit()
        self._needs_credential = self.is_anonymous
        super().connection_made(transport)

    def data_received(self, data: bytes) -> None:
        super().data_received(data)
        if self._anonymous is not None:
            self._limit_buffered_data(self._anonymous, len(data))

    def _limit_buffered_data(self, anonymous: AnonymousConnection, size: int) -> None:
        """Bound headers, trailers and pipelined requests, which aiohttp keeps in memory. Only a body has flow control."""
        self._received += size
        if self._first_body is None and self._messages:
            _, self._first_body = self._messages[0]
        if self._reading_paused:  # the parser has not passed on all of the body yet
            return

        body_size = self._first_body.total_bytes if self._first_body else 0
        if self._received > anonymous.max_head_size + body_size + body_size // _BODY_BYTES_PER_FRAMING_BYTE:
            anonymous.abort()

    async def _handle_request(
        self, request: web.BaseRequest, start_time: float | None, request_handler: _BaseHandler
    ) -> tuple[web.StreamResponse, bool]:
        if self._needs_credential:
            request[ANONYMOUS] = True
        if len(request.rel_url.raw_path) > MAX_PATH_LENGTH:
            request_handler = _refuse_long_path

        anonymous = self._anonymous
        handling = super()._handle_request(request, start_time, request_handler)
        if anonymous is None:
            return await handling

        anonymous.has_request = True
        return await anonymous.run_metered(handling)

    async def finish_response(
        self, request: web.BaseRequest, resp: web.StreamResponse, start_time: float | None
    ) -> tuple[web.StreamResponse, bool]:
        if is_anonymous(request):
            resp.force_close()
            resp.headers["Server"] = "Shoal"  # without versions
        elif resp.status == Unauthorized.status and request.secure:
            resp.force_close()
        if self._anonymous is not None:
            self._anonymous.charge((resp.content_length or 0) / READ_SIZE * MIN_TRANSFER_COST)
        return await super().finish_response(request, resp, start_time)


async def _refuse_long_path(_: web.BaseRequest) -> web.Response:
    message = f"the request's path exceeds {MAX_PATH_LENGTH} bytes: use a shorter name, or the object's ID"
    return web.Response(status=414, body=msgspec.json.encode({"message": message}), content_type="application/json")


class _HttpServer(web.Server):
    def __call__(self) -> HttpConnection:
        return HttpConnection(self)


class HttpRunner(web.AppRunner):
    """Serves an application on `HttpConnection`s."""

    async def _make_server(self) -> web.Server:
        server = await super()._make_server()
        return _HttpServer(
            server.request_handler,
            request_factory=server.request_factory,
            handler_cancellation=server.handler_cancellation,
            **server._kwargs,
        )
