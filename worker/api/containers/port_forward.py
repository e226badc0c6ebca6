"""Relays a client's connection to a TCP port on a container's loopback interface. This is an extension to the Docker API."""

from __future__ import annotations

import asyncio
import os
from contextlib import closing, suppress

from aiohttp import web

from common.api.http import required_query_int
from common.errors import Conflict, InvalidArgument, Unavailable
from worker.api.http import RAW_STREAM_TYPE, hijack
from worker.api.transport.tunnel_stream import CHUNK_SIZE, LocalTunnelStream, abort_on_disconnect, relay_streams
from worker.api.tunnel.proxy import HijackedClientStream
from worker.engine.container.container import Container
from worker.engine.containers import ContainerManager
from worker.network.assembly.networks import LocalNetworkManager

CONNECT_TIMEOUT = 10.0  # seconds
_LOOPBACK_ADDRESSES = ("127.0.0.1", "::1")


def routes(networks: LocalNetworkManager, containers: ContainerManager) -> list[web.RouteDef]:
    async def forward_port(request: web.Request) -> web.StreamResponse:
        """`POST /containers/{id}/port-forward?port=PORT`: Upgrades the connection, like `attach`, and relays it to that TCP
        port on the container's loopback interface.
        """
        container, port = containers.get(request.match_info["id"]), required_query_int(request, "port")
        if not 0 < port < 1 << 16:
            raise InvalidArgument(f"invalid port {port}: must be between 1 and 65535")
        if not container.running:
            raise Conflict(f"container {container.name} is not running")
        connection = request.get_extra_info("socket")
        with closing(await _connect(networks, container, port)) as server:
            client = await hijack(request, RAW_STREAM_TYPE)
            with suppress(ConnectionError):
                async with abort_on_disconnect(connection):
                    await relay_streams(HijackedClientStream(client, duplex=True), server)
        return client

    return [web.post("/containers/{id}/port-forward", forward_port)]


async def _connect(networks: LocalNetworkManager, container: Container, port: int) -> LocalTunnelStream:
    """Connect from inside the container's network namespace. Raises Unavailable."""
    reasons = []
    for address in _LOOPBACK_ADDRESSES:
        try:
            with closing(await networks.open_socket(container.id, address)) as sock:
                sock.setblocking(False)
                async with asyncio.timeout(CONNECT_TIMEOUT):
                    await asyncio.get_running_loop().sock_connect(sock, (address, port))
                return LocalTunnelStream(*await asyncio.open_connection(sock=sock.dup(), limit=CHUNK_SIZE))
        except OSError as error:
            reasons.append(os.strerror(error.errno) if error.errno else "timed out")
    raise Unavailable(
        f"cannot connect to port {port} in container {container.name}: {reasons[0]}. "
        "Check that its process listens on that port, on localhost or on all addresses"
    )
