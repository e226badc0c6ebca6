"""Sends HTTP requests to managers: to host:port over TLS, or to unix:///path for the local manager.

A remote manager is authenticated by the name in its certificate, regardless of its address. The client tries another manager only if
the current one is unavailable, because all managers reject the same requests.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import asynccontextmanager
from itertools import product
from typing import Any, NamedTuple, Self, TypeVar

import aiohttp
import msgspec

from common.errors import ShoalError, Unavailable, error_from_status
from common.identity.tls import SERVER_NAME
from common.net.error_messages import describe_request_error
from common.net.internal_http import create_internal_session
from common.net.keepalive import keepalive_socket

T = TypeVar("T")
ResultT = TypeVar("ResultT")


class RequestTimeout(NamedTuple):
    """Holds the total and connect timeouts in seconds. The connect timeout is short because another manager may be reachable."""

    total: float | None = 20.0
    connect: float = 4.0


DEFAULT_TIMEOUT = RequestTimeout()
NO_TOTAL_TIMEOUT = RequestTimeout(None)
_WEBSOCKET_CONNECT_TIMEOUT = 30.0  # seconds
_WEBSOCKET_HANDSHAKE_TIMEOUT = 300.0  # seconds


class ManagerClient:
    """Keeps connections to managers open until `close` is called.

    `get_tls_context` is called for each request and returns the current NodeTlsContexts.client. `socket_factory` creates the sockets
    to other nodes.
    """

    def __init__(
        self,
        get_tls_context: Callable[[], ssl.SSLContext | None] = lambda: None,
        socket_factory: Callable[[tuple[Any, ...]], socket.socket] = keepalive_socket,
    ) -> None:
        self._get_tls_context = get_tls_context
        self._socket_factory = socket_factory
        self._sessions: dict[str, aiohttp.ClientSession] = {}  # by local socket path; "" for remote managers
        self._closed = False
        self._last_good_address = ""

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        self._closed = True
        for session in self._sessions.values():
            await session.close()

    @asynccontextmanager
    async def request(
        self, method: str, address: str, path: str, limit: RequestTimeout = NO_TOTAL_TIMEOUT, **options: Any
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        """Send a request and yield the response. The total timeout covers the whole block.

        Raises aiohttp's errors or TimeoutError if the manager does not respond, and Unavailable if the client is closed or the node has
        no certificate.
        """
        session, target = self._resolve_target(address, path)
        timeout = aiohttp.ClientTimeout(sock_connect=limit.connect)
        async with (
            asyncio.timeout(limit.total),
            session.request(method, **target, **options, timeout=timeout) as response,
        ):
            yield response

    async def connect_websocket(self, address: str, path: str, **options: Any) -> aiohttp.ClientWebSocketResponse:
        """Open a WebSocket. Raises the same errors as `request`."""
        session, target = self._resolve_target(address, path)
        async with asyncio.timeout(_WEBSOCKET_HANDSHAKE_TIMEOUT):
            websocket: aiohttp.ClientWebSocketResponse = await session.ws_connect(**target, **options)
        return websocket

    async def call(
        self,
        method: str,
        address: str,
        path: str,
        body: object = None,
        limit: RequestTimeout = DEFAULT_TIMEOUT,
        **params: str,
    ) -> bytes:
        """Send a request and return the response body.

        A `body` that is not bytes is sent as JSON. Raises the manager's error, or Unavailable.
        """
        try:
            async with self.request(
                method, address, path, limit, params=params, **request_body_kwargs(body)
            ) as response:
                return await read_or_raise(response)
        except (aiohttp.ClientError, OSError) as error:
            manager = "the local manager" if address.startswith("unix://") else f"the manager at {address}"
            raise Unavailable(f"{manager} is unreachable: {describe_request_error(error)}") from None

    async def call_any(
        self,
        method: str,
        addresses: Iterable[str],
        path: str,
        body: object,
        timeouts: Sequence[RequestTimeout] = (DEFAULT_TIMEOUT,),
    ) -> bytes:
        """Return the response of the first available manager.

        The manager that responded last is tried first, to avoid waiting for a dead one on every call. If all fail they may just
        be slow, so they are tried again with the next timeout in `timeouts`.
        """

        async def try_manager(attempt: tuple[RequestTimeout, str]) -> bytes:
            timeout, address = attempt
            response = await self.call(method, address, path, body, timeout)
            self._last_good_address = address
            return response

        return await call_first_available(
            product(timeouts, sorted(addresses, key=lambda address: address != self._last_good_address)), try_manager
        )

    def _resolve_target(self, address: str, path: str) -> tuple[aiohttp.ClientSession, dict[str, Any]]:
        if self._closed:
            raise Unavailable("the daemon is shutting down: try again after it restarts")
        if address.startswith("unix://"):
            socket_path = address.removeprefix("unix://")
            return self._session(socket_path), {"url": f"http://manager{path}"}
        if (context := self._get_tls_context()) is None:
            raise Unavailable("this node has no certificate: it has not joined a cluster, or it is locked")
        return self._session(""), {"url": f"https://{address}{path}", "ssl": context, "server_hostname": SERVER_NAME}

    def _session(self, socket_path: str) -> aiohttp.ClientSession:
        if socket_path not in self._sessions:
            connector = (
                aiohttp.UnixConnector(socket_path, limit=0)
                if socket_path
                else aiohttp.TCPConnector(limit=0, socket_factory=self._socket_factory)
            )
            self._sessions[socket_path] = create_internal_session(
                connector, connect_timeout=_WEBSOCKET_CONNECT_TIMEOUT, auto_decompress=False
            )
        return self._sessions[socket_path]


async def call_first_available(addresses: Iterable[T], call: Callable[[T], Awaitable[ResultT]]) -> ResultT:
    """Call `call` for each address until one does not raise Unavailable. Raises the last Unavailable if all do."""
    last_error: ShoalError = Unavailable("no known managers: specify a manager address")
    for address in addresses:
        try:
            return await call(address)
        except Unavailable as error:
            last_error = error
    raise last_error


def request_body_kwargs(body: object) -> dict[str, Any]:
    raw = isinstance(body, bytes)
    content_type = "application/octet-stream" if raw else "application/json"
    return {
        "data": body if raw or body is None else msgspec.json.encode(body),
        "headers": {"Content-Type": content_type},
    }


async def read_or_raise(response: aiohttp.ClientResponse) -> bytes:
    """Return the response body, or raise the error that the manager returned."""
    data = await response.read()
    if response.status < 300:
        return data
    try:
        message = msgspec.json.decode(data)["message"]
    except (msgspec.DecodeError, KeyError, TypeError):
        message = f"the manager responded with status {response.status}"
    raise error_from_status(response.status, message)
