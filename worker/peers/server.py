"""Serves the peer port while this node is in a cluster. A node that is removed from the cluster loses access immediately."""

from __future__ import annotations

import asyncio
import errno
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from functools import partial
from socket import has_dualstack_ipv6, socket
from typing import NamedTuple

import structlog
from aiohttp import web

from common.aio.timeouts import wait_event
from common.api import http
from common.api.unauthenticated import serve_tls
from common.auth import grants
from common.errors import Forbidden, Unauthorized
from common.identity.tls import NodeTlsContexts, PeerIdentity, peer_from_request
from common.net import tunnel_api
from common.protocol.wire import MembershipUpdate
from common.text.addresses import join_host_port
from worker.membership.addresses import split_host_port
from worker.membership.membership import NodeMembership
from worker.peers.client import GRANT_HEADER

ADDRESS_WAIT_TIMEOUT = 2.0  # seconds to wait for the peer port before registering with the managers
LISTEN_RETRY_DELAY = 5.0  # seconds

log = structlog.get_logger()

PeerHandler = Callable[[web.Request, PeerIdentity], Awaitable[web.StreamResponse]]


class PeerRoute(NamedTuple):
    """Declares an endpoint for cluster nodes only. `handler` receives the calling node."""

    method: str
    path: str
    handler: PeerHandler


class PeerServer:
    """Listens at `address`, which is empty while it is not listening. The managers sign grants for this node with `grant_key`."""

    def __init__(self, port: int, membership: NodeMembership, *, is_enabled: bool = True) -> None:
        self.address = ""
        self.grant_key = b""
        self._port = port
        self._is_enabled = is_enabled
        self._membership = membership
        self._address_known = asyncio.Event()  # set once `address` is final for this membership
        self._removed_nodes: frozenset[str] = frozenset()
        self._open_requests: dict[int, tuple[web.Request, str]] = {}  # id(request) → (request, caller's node id)

    def apply_update(self, update: MembershipUpdate) -> None:
        """Store the new grant key, and abort the open requests of nodes that were removed from the cluster."""
        self.grant_key, self._removed_nodes = update.grant_key, frozenset(update.removed)
        for request, node_id in self._open_requests.values():
            if node_id in self._removed_nodes and request.transport is not None:
                request.transport.abort()

    async def wait_for_address(self) -> None:
        """Wait briefly until `address` is known, so that it is included when the node registers with the managers."""
        await wait_event(ADDRESS_WAIT_TIMEOUT, self._address_known)

    def tunnel_route(self, handler: http.Handler) -> PeerRoute:
        """Return the route through which managers with a grant reach this node's containers (common/net/tunnel_api.py)."""

        async def authorize(request: web.Request, peer: PeerIdentity) -> web.StreamResponse:
            grant = request.headers.get(GRANT_HEADER, "")
            granted = grants.is_valid_container_grant(self.grant_key, grant, peer.node_id, now=time.time())
            if peer.role != "manager" or not granted:
                raise Forbidden(
                    f"node {peer.node_id} is not allowed to access containers on this node: only managers with a valid grant are",
                    ("node", peer.node_id),
                )
            return await handler(request)

        return PeerRoute("GET", tunnel_api.TUNNEL_PATH, authorize)

    async def run(self, routes: Sequence[PeerRoute]) -> None:
        """Serve on the node's advertised address until canceled, rebinding whenever it changes."""
        while True:
            switched = asyncio.ensure_future(self._membership.wait_for_identity_switch())
            try:
                await self._serve_until(switched, routes)
            except OSError as error:
                log.error("failed to listen on peer port", error=str(error))
                self._address_known.set()
                await asyncio.sleep(LISTEN_RETRY_DELAY)
            finally:
                self.address = ""
                self._address_known.clear()
                switched.cancel()

    async def _serve_until(self, switched: Awaitable[object], routes: Sequence[PeerRoute]) -> None:
        tls, identity = self._membership.tls, self._membership.identity
        if tls is None or self._membership.is_standalone or not self._is_enabled:
            self._address_known.set()
            await switched
            return
        host, _ = split_host_port(identity.advertise)
        async with self.listen(host, tls, identity.cluster_id, routes) as port:
            self.address = join_host_port(host, port)
            self._address_known.set()
            log.info("serving the peer port", address=self.address)
            await switched

    @asynccontextmanager
    async def listen(
        self, host: str, tls: NodeTlsContexts, cluster_id: str, routes: Sequence[PeerRoute]
    ) -> AsyncIterator[int]:
        """Listen during the block and yield the actual port, which differs if the configured one is in use. Raises OSError."""
        app = http.create_http_application()
        for route in routes:
            app.router.add_route(route.method, route.path, partial(self._serve_route, cluster_id, route.handler))
        runner = http.create_http_runner(app, shutdown_timeout=0.5, handler_cancellation=True, auto_decompress=False)
        await runner.setup()
        try:
            listener = _bind_socket(host, self._port)
            async with serve_tls(runner, listener, tls.server):
                yield int(listener.getsockname()[1])
        finally:
            await http.shutdown_server(runner)

    async def _serve_route(self, cluster_id: str, handler: PeerHandler, request: web.Request) -> web.StreamResponse:
        peer = peer_from_request(request)
        if peer is None:
            raise Unauthorized("a node certificate is required: this port only accepts cluster nodes")
        if peer.cluster_id != cluster_id or peer.node_id in self._removed_nodes:
            raise Forbidden(f"node {peer.node_id} is not a member of this cluster", ("node", peer.node_id))
        self._open_requests[id(request)] = request, peer.node_id
        try:
            return await handler(request, peer)
        finally:
            del self._open_requests[id(request)]


def _bind_socket(host: str, port: int) -> socket:
    """Bind a socket. Use a free port if `port` is taken, and all addresses if `host` is not local. Raises OSError."""
    try:
        return http.listen_tcp(host or ("::" if has_dualstack_ipv6() else "0.0.0.0"), port)
    except OSError as error:
        if error.errno == errno.EADDRINUSE and port:
            return _bind_socket(host, 0)
        if host:
            return _bind_socket("", port)
        raise
