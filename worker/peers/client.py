"""Sends requests to other nodes' peer ports over mutual TLS."""

from __future__ import annotations

import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from typing import Any

import aiohttp
import msgspec

from common.errors import Unavailable, error_from_status
from common.net.internal_http import create_internal_session
from common.net.keepalive import watched_socket
from common.reasons import ERROR_CODE_HEADER, ERROR_FIELD_HEADER, ErrorCode
from worker.host.http_pool import SharedHttpSession
from worker.membership.membership import NodeMembership

GRANT_HEADER = "Shoal-Grant"
CONNECT_TIMEOUT = 5.0  # seconds, including the TLS handshake


class PeerClient(SharedHttpSession):
    """Pools connections to other nodes. Without a `membership`, every request fails. `max_connections` is 0 for no limit."""

    def __init__(self, membership: NodeMembership | None = None, *, max_connections: int = 100) -> None:
        super().__init__(partial(_create_session, max_connections))
        self._membership = membership

    def request(self, method: str, address: str, path: str, **options: Any) -> aiohttp.client._RequestContextManager:
        """Send a request to the peer port at `address`, passing `options` to aiohttp. Call inside `use()`."""
        tls = self._require_tls()
        return self.session.request(method, f"https://{address}{path}", ssl=tls, allow_redirects=False, **options)

    async def connect_websocket(self, address: str, path: str, **options: Any) -> aiohttp.ClientWebSocketResponse:
        """Open a WebSocket to the peer port at `address`. Use it inside `keep_open()`."""
        tls = self._require_tls()
        url = f"https://{address}{path}"
        websocket: aiohttp.ClientWebSocketResponse = await self.session.ws_connect(url, ssl=tls, **options)
        return websocket

    def _require_tls(self) -> ssl.SSLContext:
        tls = self._membership.tls if self._membership is not None else None
        if tls is None:
            raise Unavailable("this node has no certificate: it is standalone or locked")
        return tls.node_client_context

    @asynccontextmanager
    async def checked_request(
        self, method: str, address: str, path: str, **options: Any
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        """Send a request and yield its response if it succeeded. Raises the peer's error, or Unavailable."""
        if not address:
            raise Unavailable("the node does not accept connections from other nodes")
        async with self.request(method, address, path, **options) as response:
            if response.status >= 400:
                message = _error_message(await response.read())
                code = response.headers.get(ERROR_CODE_HEADER, "")
                error = error_from_status(response.status, message, code, response.headers.get(ERROR_FIELD_HEADER, ""))
                if error.code == ErrorCode.UNKNOWN_ENDPOINT:
                    raise Unavailable("the node runs an older version of Shoal: upgrade it first")
                raise error
            yield response


def _error_message(body: bytes) -> str:
    try:
        return str(msgspec.json.decode(body)["message"])
    except (ValueError, KeyError, TypeError):
        return "invalid response"


def _create_session(max_connections: int) -> aiohttp.ClientSession:
    """Create a session with TCP keepalive: some responses take an hour, so only the kernel can detect that a peer has died."""
    connector = aiohttp.TCPConnector(limit=max_connections, socket_factory=watched_socket)
    return create_internal_session(
        connector, connect_timeout=CONNECT_TIMEOUT, auto_decompress=False, read_bufsize=1 << 20
    )
