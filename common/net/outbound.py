"""Creates the HTTP clients for all servers outside the cluster.

Every client trusts the system's CAs, selects a proxy from the environment for each request and redirect, times out on a silent
server, and stores no cookies. Read response bodies with common/aio/bounded_reads.py. Libraries that are built on `requests` get the
same behavior from outbound_adapter.py.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import aiohttp
from yarl import URL

from common.net.local_guard import LocalAddressGuard
from common.net.proxy_env import proxy_for_url
from common.net.tls_trust import system_tls_client_context
from common.version import USER_AGENT

CONNECT_TIMEOUT = 30.0  # seconds, including the TLS handshake
READ_TIMEOUT = 60.0  # seconds without data from the server
MAX_RESPONSE_BYTES = 1 << 20  # for API responses that are read into memory
REDIRECT_STATUSES = (301, 302, 303, 307, 308)
MAX_REDIRECTS = 10
_MAX_CONNECTIONS_PER_HOST = 16


def create_outbound_session(
    *, tls: ssl.SSLContext | None = None, block_local: bool = False, decompress: bool = True
) -> aiohttp.ClientSession:
    """Create a session, which the caller closes. `tls` replaces the system's trust store.

    With `block_local`, a request to a loopback or link-local address raises LocalAddressBlocked. Without `decompress`, bodies are
    requested and returned exactly as the server stores them.
    """
    guard = LocalAddressGuard() if block_local else None
    connector = aiohttp.TCPConnector(
        ssl=tls or system_tls_client_context(),
        limit_per_host=_MAX_CONNECTIONS_PER_HOST,
        socket_factory=guard.create_socket if guard else None,
    )
    return aiohttp.ClientSession(
        connector=connector,
        timeout=aiohttp.ClientTimeout(sock_connect=CONNECT_TIMEOUT, sock_read=READ_TIMEOUT),
        headers={"User-Agent": USER_AGENT} | ({} if decompress else {"Accept-Encoding": "identity"}),
        auto_decompress=decompress,
        cookie_jar=aiohttp.DummyCookieJar(),  # users share sessions, and Harbor rejects uploads that carry its cookie
        middlewares=[_route_through_proxy, guard.check_request] if guard else [_route_through_proxy],
    )


@asynccontextmanager
async def outbound_request(
    method: str,
    url: URL | str,
    *,
    timeout: float,
    tls: ssl.SSLContext | None = None,
    allow_redirects: bool = False,
    **options: Any,
) -> AsyncIterator[aiohttp.ClientResponse]:
    """Send one request on a new connection and yield the response. `timeout` limits the whole block, in seconds.

    Raises aiohttp.ClientError or OSError, which includes TimeoutError.
    """
    async with (
        create_outbound_session(tls=tls) as session,
        asyncio.timeout(timeout),
        session.request(method, url, allow_redirects=allow_redirects, **options) as response,
    ):
        yield response


async def _route_through_proxy(
    request: aiohttp.ClientRequest, send: aiohttp.ClientHandlerType
) -> aiohttp.ClientResponse:
    try:
        request.update_proxy(proxy_for_url(request.url), None, None)
    except ValueError as error:
        raise aiohttp.ClientConnectionError(str(error)) from None
    try:
        return await send(request)
    except aiohttp.ClientHttpProxyError as error:  # its message includes the proxy's password
        raise aiohttp.ClientConnectionError(
            f"the proxy refused to connect to {request.url.host} ({error.status} {error.message}): "
            "check HTTPS_PROXY, or add the host to NO_PROXY"
        ) from None
