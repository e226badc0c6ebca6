"""Holds the connections to one daemon, and ends their requests if the daemon is lost."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from types import SimpleNamespace

import aiohttp
from yarl import URL

from cli.api.address import Endpoint
from cli.api.connect import CONNECT_TIMEOUT
from cli.api.errors import ConnectError
from cli.api.tls import tls_context
from cli.dashboard.ssh_connector import SshConnector
from common.net.internal_http import create_internal_session
from common.text.addresses import bracket_ipv6
from common.version import USER_AGENT

PING_TIMEOUT = 5.0  # seconds


@dataclass
class Delivery:
    """Records whether any part of a request was sent. Pass it as the request's `trace_request_ctx`."""

    has_started: bool = False


class DaemonLink:
    """Connects to one daemon. Raises ConnectError if the TLS files are unusable."""

    def __init__(self, endpoint: Endpoint) -> None:
        tracing = aiohttp.TraceConfig()
        tracing.on_request_headers_sent.append(_record_delivery)
        self.endpoint = endpoint
        self.session = create_internal_session(
            _create_connector(endpoint), connect_timeout=CONNECT_TIMEOUT, auto_decompress=False, trace_configs=[tracing]
        )
        self._requests: set[asyncio.Timeout] = set()

    @property
    def is_in_use(self) -> bool:
        return bool(self._requests)

    def url(self, path: str) -> URL:
        scheme = "http" if self.endpoint.tls is None else "https"
        host = bracket_ipv6(self.endpoint.host)
        origin = f"{scheme}://{host}:{self.endpoint.port}" if host else "http://shoal"
        return URL(f"{origin}{path}", encoded=True)

    @asynccontextmanager
    async def use(self) -> AsyncIterator[None]:
        """Run a request that `close` interrupts with TimeoutError. A host without power closes no connection."""
        async with asyncio.timeout(None) as deadline:
            self._requests.add(deadline)
            try:
                yield
            finally:
                self._requests.discard(deadline)

    async def responds(self, timeout: float | None = None) -> bool:
        headers = {"User-Agent": USER_AGENT} | self.endpoint.auth_headers
        try:
            async with (
                self.use(),
                asyncio.timeout(timeout or PING_TIMEOUT),
                self.session.get(self.url("/_ping"), headers=headers) as response,
            ):
                await response.read()
        except (aiohttp.ClientError, OSError):
            return False
        return True

    async def close(self) -> None:
        now = asyncio.get_running_loop().time()
        while self._requests:
            self._requests.pop().reschedule(now)
        await self.session.close()


def _create_connector(endpoint: Endpoint) -> aiohttp.BaseConnector:
    try:
        context = tls_context(endpoint.tls) if endpoint.tls else False
    except (ssl.SSLError, OSError) as error:
        raise ConnectError(f"TLS setup for {endpoint.host} failed: {error}. Check the context's certificates") from None
    if endpoint.ssh is not None:
        return SshConnector(endpoint)
    if endpoint.path:
        return aiohttp.UnixConnector(endpoint.path, limit=0)
    return aiohttp.TCPConnector(ssl=context, limit=0)


async def _record_delivery(_session: aiohttp.ClientSession, trace: SimpleNamespace, _sent: object) -> None:
    if delivery := trace.trace_request_ctx:
        delivery.has_started = True
