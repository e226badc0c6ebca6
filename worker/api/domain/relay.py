"""Relays the encrypted connections for the dashboard's domain from this node's HAProxy to a working manager."""

from __future__ import annotations

import asyncio
from contextlib import suppress

import aiohttp
import structlog

from common.api.anonymous_budget import running_loop_budget, source_of_address
from common.errors import Unavailable
from common.protocol.wire import Assignments, WebSettings
from worker.api.domain.addresses import read_proxy_header
from worker.api.domain.connections import VisitorConnections, max_visitor_connections
from worker.api.domain.listener import DomainListener
from worker.api.domain.peer_route import MAX_MESSAGE_SIZE, TUNNEL_COST, VISITOR_TUNNEL_PATH
from worker.api.transport.tunnel_stream import (
    LocalTunnelStream,
    WebSocketTunnelStream,
    abort_on_disconnect,
    relay_streams,
)
from worker.peers.client import PeerClient

ATTEMPT_TIMEOUT = 3.0  # seconds for one manager to accept a connection
MANAGER_WAIT_TIMEOUT = 15.0  # seconds for any manager to accept it
OUTAGE_REPORT_DELAY = 3.0  # seconds without a working manager, after which one without a quorum responds with 503
_RETRY_DELAY = 0.5  # seconds after all managers have failed
_HEADER_TIMEOUT = 5.0  # seconds
_FLUSH_TIMEOUT = 30.0  # seconds for a visitor to receive the end of a response
_MAX_QUEUED_CONNECTIONS = 1024
_LOCAL_RELAY_COST = 0.001  # seconds of the anonymous budget to set up and close a relay

log = structlog.get_logger()


class DomainRelay:
    """Prefers this node's own manager, and then the managers that have not failed recently."""

    def __init__(self, listener: DomainListener, peers: PeerClient) -> None:
        self._listener = listener
        self._peers = peers
        self._connections = VisitorConnections(max_visitor_connections())
        self._accepted: asyncio.Queue[_ProxyStream] = asyncio.Queue(_MAX_QUEUED_CONNECTIONS)
        self._managers: list[str] = []  # peer addresses, best first

    def set_desired(self, assignments: Assignments, *, confirmed: bool) -> None:
        managers = next(iter(assignments.web.values()), WebSettings()).dashboard_managers
        if confirmed and set(managers) != set(self._managers):
            self._managers = [*managers]

    def accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if self._accepted.full():
            writer.transport.abort()
        else:
            self._accepted.put_nowait(_ProxyStream(reader, writer))

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            while True:
                group.create_task(self._serve(await self._accepted.get()))

    async def _serve(self, client: _ProxyStream) -> None:
        try:
            address = await client.read_address()
            async with self._connections.hold(address), abort_on_disconnect(client.socket):
                with suppress(ConnectionError):  # the data that has arrived is still delivered
                    await self._relay(client, address)
                await client.flush()
        except OSError as error:
            log.debug("closed a connection to the dashboard's domain", error=str(error))
        except Exception:  # one visitor must not end the connections of the others
            log.exception("failed to relay a connection to the dashboard's domain")
        finally:
            client.close()

    async def _relay(self, client: _ProxyStream, address: str) -> None:
        cost = _LOCAL_RELAY_COST if self._listener.is_serving else TUNNEL_COST
        await running_loop_budget().wait_for_turn(source_of_address(address), cost)

        async with self._peers.keep_open():
            tunnel = await self._wait_for_manager(address)
            if tunnel is None:
                await self._listener.serve(client, address, is_outage=not self._listener.is_serving)
                return
            async with tunnel:
                await relay_streams(client, WebSocketTunnelStream(tunnel))

    async def _wait_for_manager(self, address: str) -> aiohttp.ClientWebSocketResponse | None:
        """Return a tunnel to another manager, or None if this node serves the domain itself. Raises TimeoutError."""
        loop = asyncio.get_running_loop()
        report_outage_at = loop.time() + OUTAGE_REPORT_DELAY
        is_outage = False
        async with asyncio.timeout(MANAGER_WAIT_TIMEOUT):
            while not (self._listener.is_serving or (is_outage and self._listener.can_report_outage)):
                for manager in [*self._managers]:
                    if (tunnel := await self._try_tunnel(manager, address, is_outage=is_outage)) is not None:
                        return tunnel
                await asyncio.sleep(_RETRY_DELAY)
                is_outage = loop.time() >= report_outage_at
        return None

    async def _try_tunnel(
        self, manager: str, address: str, *, is_outage: bool
    ) -> aiohttp.ClientWebSocketResponse | None:
        try:
            async with asyncio.timeout(ATTEMPT_TIMEOUT):
                return await self._peers.connect_websocket(
                    manager,
                    VISITOR_TUNNEL_PATH,
                    params={"address": address, "outage": int(is_outage)},
                    max_msg_size=MAX_MESSAGE_SIZE,
                    timeout=aiohttp.ClientWSTimeout(ws_close=1.0),
                )
        except (aiohttp.ClientError, OSError, Unavailable) as error:
            log.debug("a manager did not accept a connection to the dashboard's domain", to=manager, error=str(error))
        if manager in self._managers:
            self._managers.remove(manager)
            self._managers.append(manager)
        return None


class _ProxyStream(LocalTunnelStream):
    """Wraps a connection from HAProxy."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        super().__init__(reader, writer)
        self.socket = writer.get_extra_info("socket")

    async def read_address(self) -> str:
        async with asyncio.timeout(_HEADER_TIMEOUT):
            return await read_proxy_header(self._reader)

    async def wait_disconnected(self) -> None:
        await asyncio.Event().wait()  # abort_on_disconnect() already watches the socket

    async def flush(self) -> None:
        self._writer.transport.set_write_buffer_limits(high=0)
        async with asyncio.timeout(_FLUSH_TIMEOUT):
            await self._writer.drain()
