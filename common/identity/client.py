"""How a manager is asked: at host:port over TLS, or at unix:///path where it is this node's own.

Whatever its address, a manager proves itself by the name in its certificate. What it refuses is refused by all: only one that
cannot be asked is passed over for the next.
"""

from __future__ import annotations

import socket
import ssl
from collections.abc import Awaitable, Callable, Iterable, Sequence
from itertools import product
from typing import Any, NamedTuple, Self, TypeVar

import aiohttp
import msgspec

from common.errors import ShoalError, Unavailable, error_from_status
from common.identity.tls import SERVER_NAME
from common.reasons import describe_request_error
from common.sending import no_delete_retry
from common.watched import keepalive_socket

T = TypeVar("T")
ResultT = TypeVar("ResultT")


class RequestTimeout(NamedTuple):
    """Seconds for a request, and of these for the connection: another manager may be there."""

    total: float | None = 20.0
    connect: float = 4.0


DEFAULT_TIMEOUT = RequestTimeout()
NO_TOTAL_TIMEOUT = RequestTimeout(None)


class ManagerClient:
    """Connections stay open for the next request, until the end of the context. `present` tells this node's certificate
    (Tls.client), and is asked each time. `make` makes the sockets to other nodes."""

    def __init__(
        self,
        present: Callable[[], ssl.SSLContext | None] = lambda: None,
        make: Callable[[tuple[Any, ...]], socket.socket] = keepalive_socket,
    ) -> None:
        self._get_tls_context = present
        self._socket_factory = make
        self._sessions: dict[str, aiohttp.ClientSession] = {}  # by the own manager's socket, "" for all others
        self._closed = False
        self._last_good_address = ""  # who answered last

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        self._closed = True
        for session in self._sessions.values():
            await session.close()

    def request(
        self, method: str, address: str, path: str, limit: RequestTimeout = NO_TOTAL_TIMEOUT, **options: Any
    ) -> aiohttp.client._RequestContextManager:
        """`async with` raises what aiohttp raises where the manager does not answer. Raises Unavailable once this client is closed,
        or without a certificate."""
        session, place = self._resolve_target(address, path)
        timeout = aiohttp.ClientTimeout(total=limit.total, sock_connect=limit.connect)
        return session.request(method, **place, **options, timeout=timeout)

    async def connect_websocket(self, address: str, path: str, **options: Any) -> aiohttp.ClientWebSocketResponse:
        """A web socket, with errors as `request` has them."""
        session, place = self._resolve_target(address, path)
        opened: aiohttp.ClientWebSocketResponse = await session.ws_connect(**place, **options)
        return opened

    async def call(
        self,
        method: str,
        address: str,
        path: str,
        body: object = None,
        limit: RequestTimeout = DEFAULT_TIMEOUT,
        **params: str,
    ) -> bytes:
        """What the manager answers; `body` is bytes, or becomes JSON. Raises what it raised, and Unavailable."""
        try:
            async with self.request(method, address, path, limit, params=params, **body_arguments(body)) as response:
                return await read_or_raise(response)
        except (aiohttp.ClientError, OSError) as error:
            manager = "this node's manager" if address.startswith("unix://") else f"the manager at {address}"
            raise Unavailable(f"{manager} cannot be asked: {describe_request_error(error)}") from None

    async def call_any(
        self,
        method: str,
        addresses: Iterable[str],
        path: str,
        body: object,
        limits: Sequence[RequestTimeout] = (DEFAULT_TIMEOUT,),
    ) -> bytes:
        """What the first manager answers that can be asked, beginning with the one that answered last: one that is gone must not
        be waited for each time. Where all seem to be gone they may only be slow: then all are asked again, by the next limit."""

        async def try_manager(attempt: tuple[RequestTimeout, str]) -> bytes:
            limit, address = attempt
            answer = await self.call(method, address, path, body, limit)
            self._last_good_address = address
            return answer

        return await first_available(
            product(limits, sorted(addresses, key=lambda address: address != self._last_good_address)), try_manager
        )

    def _resolve_target(self, address: str, path: str) -> tuple[aiohttp.ClientSession, dict[str, Any]]:
        if self._closed:
            raise Unavailable("this daemon is stopping: try again when it has started again")
        if address.startswith("unix://"):
            own = address.removeprefix("unix://")
            return self._session(own), {"url": f"http://manager{path}"}
        if (context := self._get_tls_context()) is None:
            raise Unavailable("this node has no certificate: it is in no cluster with others, or it is locked")
        return self._session(""), {"url": f"https://{address}{path}", "ssl": context, "server_hostname": SERVER_NAME}

    def _session(self, own: str) -> aiohttp.ClientSession:
        if own not in self._sessions:
            connector = (
                aiohttp.UnixConnector(own, limit=0)
                if own
                else aiohttp.TCPConnector(limit=0, socket_factory=self._socket_factory)
            )
            self._sessions[own] = aiohttp.ClientSession(
                connector=connector, auto_decompress=False, middlewares=[no_delete_retry]
            )
        return self._sessions[own]


async def first_available(addresses: Iterable[T], ask: Callable[[T], Awaitable[ResultT]]) -> ResultT:
    """The first answer. Raises what a manager refuses, and Unavailable where none can be asked."""
    last: ShoalError = Unavailable("no manager is known: give the address of one")
    for address in addresses:
        try:
            return await ask(address)
        except Unavailable as error:
            last = error
    raise last


def body_arguments(body: object) -> dict[str, Any]:
    """A request's body, as an argument of aiohttp, with its type."""
    raw = isinstance(body, bytes)
    kind = "application/octet-stream" if raw else "application/json"
    return {"data": body if raw or body is None else msgspec.json.encode(body), "headers": {"Content-Type": kind}}


async def read_or_raise(response: aiohttp.ClientResponse) -> bytes:
    """Raises what the manager raised."""
    data = await response.read()
    if response.status < 300:
        return data
    try:
        message = msgspec.json.decode(data)["message"]
    except (msgspec.DecodeError, KeyError, TypeError):
        message = f"the manager answered with status {response.status}"
    raise error_from_status(response.status, message)
