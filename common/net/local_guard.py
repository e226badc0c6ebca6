"""Keeps requests to untrusted URLs away from loopback and link-local addresses, to prevent server-side request forgery."""

from __future__ import annotations

import asyncio
import errno
import socket
from contextvars import ContextVar
from typing import Any

import aiohttp

from common.net.local_addresses import is_local_address

# Behind a proxy, DNS queries for external names may go unanswered.
_LOOKUP_TIMEOUT = 2.0  # seconds
_is_proxied: ContextVar[bool] = ContextVar("is_proxied", default=False)


class LocalAddressBlocked(Exception):
    """Signals that a request was not sent because its destination is a local address."""


class LocalAddressGuard:
    """Guards one aiohttp session, as both its middleware and its socket factory.

    A direct connection is checked when its socket is created, so a changing DNS record cannot evade the check. A proxy resolves names
    on its own and may run on this host, so the guard checks a proxied request's name in advance and allows the proxy's address.
    """

    def __init__(self) -> None:
        self._allowed_proxied_hosts: set[str] = set()

    async def check_request(
        self, request: aiohttp.ClientRequest, send: aiohttp.ClientHandlerType
    ) -> aiohttp.ClientResponse:
        """Send the request, or raise LocalAddressBlocked."""
        host = request.url.raw_host or ""
        if request.proxy and host not in self._allowed_proxied_hosts:
            if await resolves_to_local_address(host):
                raise LocalAddressBlocked(host)
            self._allowed_proxied_hosts.add(host)
        token = _is_proxied.set(request.proxy is not None)
        try:
            return await send(request)
        except aiohttp.ClientConnectorError as error:
            if isinstance(error.os_error, _SocketBlocked):
                raise LocalAddressBlocked(host) from None
            raise
        finally:
            _is_proxied.reset(token)

    def create_socket(self, address: tuple[Any, ...]) -> socket.socket:
        family, kind, protocol, _, (host, *_) = address
        if not _is_proxied.get() and is_local_address(host):
            raise _SocketBlocked(errno.EACCES, "local addresses are blocked")
        return socket.socket(family, kind, protocol)


class _SocketBlocked(OSError):
    """Makes aiohttp skip an address and try the host's next one."""


async def resolves_to_local_address(host: str) -> bool:
    """Return whether any of the host's addresses is local. A name that does not resolve in time is not: only a proxy may know it."""
    if is_local_address(host) or f".{host}".rstrip(".").endswith(".localhost"):
        return True
    try:
        async with asyncio.timeout(_LOOKUP_TIMEOUT):
            results = await asyncio.get_running_loop().getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except (OSError, UnicodeError):
        return False
    return any(is_local_address(str(address[0])) for *_, address in results)
