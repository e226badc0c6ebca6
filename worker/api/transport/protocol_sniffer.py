"""Detects a connection's protocol from its first bytes: HTTP/1.1, or HTTP/2 with prior knowledge as used by buildctl."""

from __future__ import annotations

import asyncio

from aiohttp import web

from worker.api.http import UPGRADE_PRIOR_KNOWLEDGE

_HTTP2_PREFACE = b"PRI * HTTP/2.0\r\n"
_GRPC_UPGRADE_REQUEST = (
    f"POST /grpc HTTP/1.1\r\nHost: docker\r\nConnection: close\r\nUpgrade: {UPGRADE_PRIOR_KNOWLEDGE}\r\n\r\n".encode()
)


class ProtocolSniffer(asyncio.Protocol):
    """Wraps the HTTP server's protocol until the first data arrives.

    An HTTP/2 preface is turned into a POST /grpc request, so that it passes through the same access checks as any other.
    """

    def __init__(self, server: web.RequestHandler) -> None:
        self._server = server

    @property
    def transport(self) -> asyncio.Transport | None:
        return self._server.transport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._server.connection_made(transport)

    def connection_lost(self, exc: Exception | None) -> None:
        self._server.connection_lost(exc)

    def data_received(self, data: bytes) -> None:
        if self.transport is None:
            return
        self.transport.set_protocol(self._server)
        if data.startswith(_HTTP2_PREFACE):
            self.transport.pause_reading()  # until the handler takes over the connection
            self._server.data_received(_GRPC_UPGRADE_REQUEST)
            self._server._message_tail = data
        else:
            self._server.data_received(data)
