"""Limits concurrent API connections, so that the daemon keeps enough file descriptors for its own work."""

from __future__ import annotations

import asyncio
import resource
from typing import Any

import msgspec
from aiohttp import web

from common import limits
from common.api.http import ERROR_COUNTS
from common.api.http_connection import HttpConnection, HttpRunner
from worker.api.transport.protocol_sniffer import ProtocolSniffer

CLOSE_DELAY = 1.0  # seconds
OVERLOADED_STATUS = 503


class ConnectionLimitRunner(HttpRunner):
    """Rejects connections over the limit with a 503 response, without reading the request. Anonymous ones do not count."""

    @property
    def server(self) -> Any:
        """Return the protocol factory for the listening sockets."""
        server = super().server
        files, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        limit = min(limits.current_limits().connections, files // 2)
        return lambda: ProtocolSniffer(server()) if server and not _is_full(server, limit) else self._reject(limit)

    def _reject(self, limit: int) -> _RejectionProtocol:
        self.app[ERROR_COUNTS][OVERLOADED_STATUS] += 1
        return _RejectionProtocol(limit)


def _is_full(server: web.Server, limit: int) -> bool:
    connections = server.connections
    if len(connections) < limit:
        return False
    anonymous = sum(isinstance(connection, HttpConnection) and connection.is_anonymous for connection in connections)
    return len(connections) - anonymous >= limit


class _RejectionProtocol(asyncio.Protocol):
    """Sends the 503 and closes after a delay. An immediate close would lose the response if the client is still writing."""

    transport = None  # looks like a closed connection, so it needs no cleanup

    def __init__(self, limit: int) -> None:
        self._limit = limit

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.WriteTransport)
        text = f"too many open connections (limit {self._limit}): close some, or raise the limit with --limits connections=NUMBER"
        body = msgspec.json.encode({"message": text})
        head = f"HTTP/1.1 {OVERLOADED_STATUS} Service Unavailable\r\nContent-Type: application/json\r\nConnection: close\r\n"
        transport.write(f"{head}Content-Length: {len(body)}\r\n\r\n".encode() + body)
        asyncio.get_running_loop().call_later(CLOSE_DELAY, transport.close)
