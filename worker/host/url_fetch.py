"""Fetches user-supplied URLs, without letting redirects reach this host's own services."""

from __future__ import annotations

import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from aiohttp import ClientError, ClientResponse, ClientSession, ClientTimeout, TCPConnector, ThreadedResolver
from aiohttp.abc import ResolveResult
from yarl import URL

from common.errors import InvalidArgument, NotFound
from common.net import tls_trust
from common.net.error_messages import describe_request_error
from common.net.local_addresses import is_local_address
from worker.host.proxy_env import proxy_for_url

REDIRECT_STATUSES = (301, 302, 303, 307, 308)
_TIMEOUT = ClientTimeout(total=None, sock_connect=30, sock_read=60)
_MAX_REDIRECTS = 10


@asynccontextmanager
async def fetch_url(url: str, prefix: str) -> AsyncIterator[ClientResponse]:
    """Yield the response to a GET request. Raises InvalidArgument or NotFound, with a message that starts with the given prefix."""
    try:
        async with _follow_redirects(url) as response:
            if response.status != 200:
                kind = NotFound if response.status == 404 else InvalidArgument
                raise kind(f"{prefix}: the server responded with status {response.status}")
            yield response
    except (ClientError, TimeoutError) as error:
        raise InvalidArgument(f"{prefix}: {describe_request_error(error)}") from None


@asynccontextmanager
async def _follow_redirects(url: str) -> AsyncIterator[ClientResponse]:
    """Follow redirects, choosing the proxy for each URL, and yield the final response. Raises ClientError or TimeoutError.

    To prevent SSRF, a redirect may point to this host only if the original URL did.
    """
    resolver, target = _GuardedResolver(), URL(url)
    async with ClientSession(
        timeout=_TIMEOUT, connector=TCPConnector(ssl=tls_trust.system_tls_client_context(), resolver=resolver)
    ) as session:
        external = not await resolver.resolves_to_local(target)
        for _ in range(_MAX_REDIRECTS):
            async with session.get(target, proxy=proxy_for_url(target), allow_redirects=False) as response:
                location = response.headers.get("Location", "")
                if response.status not in REDIRECT_STATUSES or not location:
                    yield response
                    return
                target = response.url.join(URL(location))
            if external:
                _reject_local_address(target.host or "")
                resolver.reject_local = proxy_for_url(target) is None  # with a proxy, only the proxy's name is resolved
        raise ClientError(f"stopped after {_MAX_REDIRECTS} redirects")


class _GuardedResolver(ThreadedResolver):
    """Resolves host names. While `reject_local` is set, it rejects those that resolve to this host."""

    reject_local = False

    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_INET
    ) -> list[ResolveResult]:
        results = await super().resolve(host, port, family)
        if self.reject_local:
            for result in results:
                _reject_local_address(result["host"])
        return results

    async def resolves_to_local(self, target: URL) -> bool:
        try:
            results = await self.resolve(target.host or "", target.port or 0, socket.AF_UNSPEC)
        except OSError:  # a proxy may be able to resolve it
            return False
        return any(is_local_address(result["host"]) for result in results)


def _reject_local_address(host: str) -> None:
    if is_local_address(host):
        raise ClientError(
            f"refusing to follow a redirect to {host}, an address of this host: if that is intended, use the address directly"
        )
