"""Ends the TLS connections of the dashboard's domain on a manager, and serves the API on them.

The key comes from the local manager process and stays in memory. The listener serves only while that process is in contact with
the other managers. Otherwise it closes its connections, so that visitors reconnect to a manager that works.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing, suppress
from typing import Any

import aiohttp
import msgspec
import structlog
from aiohttp import web

from common.aio.timeouts import sleep_aligned
from common.api import http, unauthenticated
from common.errors import ShoalError
from common.identity.tls import load_tls_material
from common.protocol.domain_listener import DOMAIN_LISTENER_PATH, DomainListenerConfig
from common.protocol.users_api import USERS_SYNC_PATH
from worker.api.domain.connections import VisitorConnections, max_visitor_connections
from worker.api.domain.gate import DomainGate
from worker.api.domain.visit import DomainPeerName
from worker.api.transport.tunnel_stream import CHUNK_SIZE, ClientTunnelStream, LocalTunnelStream, relay_streams
from worker.membership.manager_api import LocalManagerClient
from worker.membership.membership import NodeMembership

CONTACT_POLL_INTERVAL = 2.0  # seconds between checks that the manager has a quorum
CONTACT_TIMEOUT = 6.0  # seconds; long enough for an election
_CHANGE_RESPONSE_TIMEOUT = 2.0  # seconds for the request that ended a domain to get its response
_RECONNECT_DELAY = 0.5  # seconds
_ROLE_POLL_INTERVAL = 30.0  # seconds
# Anyone can send headers here, so their limits are lower than the local API's.
_SERVER_OPTIONS: dict[str, Any] = {
    "max_line_size": 32 << 10,
    "max_field_size": 32 << 10,
    "max_headers": 64,
    "keepalive_timeout": 120,
}

log = structlog.get_logger()


class DomainListener:
    """Serves the connections that this node or another one relays. Call `run` inside `serving`."""

    def __init__(self, membership: NodeMembership, manager: LocalManagerClient, gate: DomainGate) -> None:
        self._membership = membership
        self._manager = manager
        self._gate = gate
        self._connections = VisitorConnections(max_visitor_connections())
        self._config = DomainListenerConfig()
        self._tls: ssl.SSLContext | None = None
        self._runner: web.AppRunner | None = None
        self._has_domain = asyncio.Event()
        self._has_contact = False

    @property
    def is_serving(self) -> bool:
        return self._tls is not None and self._has_contact and self._membership.runs_manager

    @property
    def can_report_outage(self) -> bool:
        """Whether this manager has the key but no quorum, so that it can only respond with status 503."""
        return self._tls is not None and not self._has_contact and self._membership.runs_manager

    @asynccontextmanager
    async def serving(self, app: web.Application) -> AsyncIterator[None]:
        """Give the domain its own server for `app`, so that visitors do not count toward the connection limit of the local API."""
        runner = http.create_http_runner(app, auto_decompress=False, **_SERVER_OPTIONS)
        await runner.setup()
        self._runner = runner
        try:
            yield
        finally:
            self._runner = None
            await http.shutdown_server(runner)

    async def run(self) -> None:
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._follow_config())
                group.create_task(self._watch_contact())
        finally:
            await self._configure(DomainListenerConfig())

    async def serve(self, client: ClientTunnelStream, address: str, *, is_outage: bool) -> None:
        """Serve one connection of the visitor at `address`, until the server closes it. Raises ConnectionError."""
        runner = self._runner
        tls = self._tls
        domain = self._config.domain
        if runner is None or tls is None or domain is None or not (self.is_serving or is_outage):
            raise ConnectionRefusedError("this node does not serve the dashboard's domain")

        async with self._connections.hold(address):
            relay_end, server_end = socket.socketpair()
            visitor_socket = _VisitorSocket(server_end, DomainPeerName(address, domain, is_outage))
            accepting = asyncio.create_task(unauthenticated.serve_tls_connection(runner, visitor_socket, tls))
            try:
                streams = await asyncio.open_unix_connection(sock=relay_end, limit=CHUNK_SIZE)
                with closing(LocalTunnelStream(*streams)) as server:
                    await relay_streams(client, server)
            finally:
                await accepting

    async def _follow_config(self) -> None:
        while True:
            if not self._membership.runs_manager:
                with suppress(TimeoutError):  # a manager can also start without a new identity
                    async with asyncio.timeout(_ROLE_POLL_INTERVAL):
                        await self._membership.wait_for_identity_switch()
                continue
            with suppress(aiohttp.ClientError, OSError, ShoalError, msgspec.DecodeError):
                async for line in self._manager.stream_lines(DOMAIN_LISTENER_PATH):
                    config = msgspec.json.decode(line, type=DomainListenerConfig)
                    await self._configure(config, close_delay=_CHANGE_RESPONSE_TIMEOUT)
            await self._configure(DomainListenerConfig())
            await asyncio.sleep(_RECONNECT_DELAY)

    async def _configure(self, config: DomainListenerConfig, close_delay: float = 0.0) -> None:
        """A previous domain's connections stay open for `close_delay` seconds, but the gate refuses their new requests."""
        previous = self._config
        is_same_domain = _domain_id(config) == _domain_id(previous)
        if config.domain is None:
            self._tls = None
            self._has_domain.clear()
        elif not is_same_domain or config.key_and_chain != previous.key_and_chain:
            self._tls = await asyncio.to_thread(_create_tls_context, config.domain.hostname, config.key_and_chain)
            self._has_domain.set()

        self._config = config
        self._gate.configure(config)
        if not is_same_domain:
            self._has_contact = config.domain is not None  # the manager has just read it from a current store
            self._connections.close_all(close_delay)

    async def _watch_contact(self) -> None:
        while True:
            await self._has_domain.wait()
            has_contact = await self._check_contact()
            if self._has_contact and not has_contact:
                log.warning("not serving the dashboard's domain until this manager is in contact with the others")
                self._connections.close_all()
            self._has_contact = has_contact
            await sleep_aligned(CONTACT_POLL_INTERVAL)

    async def _check_contact(self) -> bool:
        with suppress(TimeoutError):
            async with asyncio.timeout(CONTACT_TIMEOUT):
                while True:
                    with suppress(ShoalError):
                        await self._manager.call("GET", USERS_SYNC_PATH, wait=False)
                        return True
                    await asyncio.sleep(_RECONNECT_DELAY)
        return False


class _VisitorSocket(socket.socket):
    """Takes over one end of a socket pair, and reports the visitor as its peer."""

    def __init__(self, end: socket.socket, peer: DomainPeerName) -> None:
        super().__init__(fileno=end.detach())
        self._peer = peer

    def getpeername(self) -> DomainPeerName:
        return self._peer


def _domain_id(config: DomainListenerConfig) -> str:
    return config.domain.id if config.domain else ""


def _create_tls_context(hostname: str, key_and_chain: str) -> ssl.SSLContext:
    """Create a context that requests no client certificate. Without an issued certificate, it gets a self-signed one. Blocking."""
    if not key_and_chain:
        from worker.proxy.local_ca import make_placeholder_certificate  # imported lazily to save memory

        key_and_chain = make_placeholder_certificate(hostname).decode()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.set_alpn_protocols(["http/1.1"])
    load_tls_material(context, key_and_chain, roots=None)
    return context
