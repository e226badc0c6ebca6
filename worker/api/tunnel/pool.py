"""Pools connections to the tunnel servers of all nodes, including this one. Each connection carries one request at a time."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from typing import Any, NamedTuple

import aiohttp
import msgspec

from common.errors import NotFound, Unavailable, error_from_status
from common.net.error_messages import describe_request_error
from common.net.internal_http import create_internal_session
from common.net.keepalive import keepalive_socket, reset_on_close
from common.net.tunnel_api import TUNNEL_PATH, NodeLocation
from worker.api.transport.tunnel_stream import CHUNK_SIZE, TunnelStream, WebSocketTunnelStream, abort_on_disconnect
from worker.api.tunnel.fan_out import query_nodes
from worker.membership.membership import NodeMembership
from worker.peers.client import CONNECT_TIMEOUT, GRANT_HEADER

DRAIN_TIMEOUT = 0.2  # seconds to wait for a response to end; clients disconnect as soon as they have read the body
IDLE_TIMEOUT = 15.0  # seconds; opening a connection takes longer than most requests
LocalConnector = Callable[[], AbstractAsyncContextManager[TunnelStream]]


class TunnelNotServed(NotFound):
    """Reports that the node is down, or does not serve the request to other nodes."""


class _Connection(NamedTuple):
    node_id: str
    session: aiohttp.ClientSession
    websocket: aiohttp.ClientWebSocketResponse

    @property
    def is_open(self) -> bool:
        connection = self.websocket.get_extra_info("socket")
        return not self.websocket.closed and connection is not None and connection.fileno() >= 0

    async def close(self) -> None:
        reset_on_close(self.websocket.get_extra_info("socket"))
        await self.session.close()


class NodeTunnelPool:
    """Opens and reuses tunnel connections. `connect_local` connects to this node's own tunnel server."""

    def __init__(self, membership: NodeMembership, connect_local: LocalConnector) -> None:
        self._membership = membership
        self._connect_local = connect_local
        self._idle: dict[_Connection, asyncio.TimerHandle] = {}  # with their expiry timers
        self._closing: set[asyncio.Task[None]] = set()

    @asynccontextmanager
    async def connect(self, node: NodeLocation) -> AsyncIterator[TunnelStream]:
        """Yield a stream for one request, whose response must be read to the end. Raises TunnelNotServed, Unavailable."""
        if node.node_id == self._membership.node_id:
            async with self._connect_local() as local:
                yield local
            return
        connection = self._take_idle(node) or await self._open(node)
        stream = WebSocketTunnelStream(connection.websocket)
        try:
            async with abort_on_disconnect(connection.websocket.get_extra_info("socket")):
                yield stream
                await stream.wait_for_both_eofs()
        except BaseException as error:
            if isinstance(error, ConnectionError) and await _try_drain(stream):
                self._return_to_pool(connection)
            else:
                await connection.close()
            raise
        self._return_to_pool(connection)

    async def get(self, place: NodeLocation, target: str, *, method: str = "GET") -> Any:
        """Request `target` from a node and decode the JSON. Raises the node's error, TunnelNotServed or Unavailable."""
        data = bytearray()
        async with self.connect(place) as stream:
            # In HTTP/1.0, not even a streamed response is chunked.
            await stream.send(f"{method} {target} HTTP/1.0\r\nHost: node\r\nConnection: close\r\n\r\n".encode())
            while chunk := await stream.read():
                data += chunk
        head, _, body = bytes(data).partition(b"\r\n\r\n")
        try:
            status, document = int(head.split()[1]), msgspec.json.decode(body)
        except (IndexError, ValueError):
            raise Unavailable("incomplete response") from None
        if status != 200:
            raise error_from_status(status, document["message"])
        return document

    async def get_json_from_nodes(
        self, nodes: Sequence[NodeLocation], target: str, timeout: float
    ) -> list[tuple[NodeLocation, Any]]:
        """GET `target` from all nodes concurrently, with `timeout` seconds for each. Return each node's JSON or ShoalError."""
        return await query_nodes(nodes, lambda node: self.get(node, target), timeout)

    def _return_to_pool(self, connection: _Connection) -> None:
        self._idle[connection] = asyncio.get_running_loop().call_later(IDLE_TIMEOUT, self._expire, connection)

    async def close(self) -> None:
        for connection, timer in self._idle.items():
            timer.cancel()
            await connection.close()
        self._idle.clear()
        await asyncio.gather(*self._closing)

    def _take_idle(self, node: NodeLocation) -> _Connection | None:
        connection = next((idle for idle in self._idle if idle.node_id == node.node_id and idle.is_open), None)
        if connection is not None:
            self._idle.pop(connection).cancel()
        return connection

    def _expire(self, connection: _Connection) -> None:
        del self._idle[connection]
        task = asyncio.get_running_loop().create_task(connection.close())
        self._closing.add(task)
        task.add_done_callback(self._closing.discard)

    async def _open(self, node: NodeLocation) -> _Connection:
        tls = self._membership.tls
        if tls is None or not (node.address and node.grant):
            raise TunnelNotServed(
                f"node {node.host} is down or does not accept requests from other nodes", ("node", node.node_id)
            )
        connector = aiohttp.TCPConnector(socket_factory=keepalive_socket, ssl=tls.node_client_context)
        session = create_internal_session(connector, connect_timeout=CONNECT_TIMEOUT)
        try:
            async with asyncio.timeout(2 * CONNECT_TIMEOUT):
                headers, url = {GRANT_HEADER: node.grant}, f"https://{node.address}{TUNNEL_PATH}"
                websocket = await session.ws_connect(url, headers=headers, max_msg_size=2 * CHUNK_SIZE)
                return _Connection(node.node_id, session, websocket)
        except BaseException as error:
            await session.close()
            if isinstance(error, aiohttp.WSServerHandshakeError):
                raise Unavailable(f"node {node.host} rejected the connection (status {error.status})") from None
            if isinstance(error, aiohttp.ClientError | OSError):
                raise Unavailable(
                    f"node {node.host} is unreachable at {node.address} ({describe_request_error(error)})"
                ) from None
            raise


async def _try_drain(stream: WebSocketTunnelStream) -> bool:
    """Return whether the stream finishes soon enough for the connection to be reused."""
    with suppress(ConnectionError, TimeoutError):
        async with asyncio.timeout(DRAIN_TIMEOUT):
            await stream.wait_for_both_eofs()
            return True
    return False
