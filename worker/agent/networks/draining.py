"""Delays a task's stop until no node in the cluster routes new connections to the task, and its requests have finished.

This node already knows that the task is leaving its services: either the endpoint update arrived together with the stop, or the node
itself reported a restart. It asks the manager (wire.Drain) whether all other nodes have caught up. If there is no manager, or no
response within DRAIN_TIMEOUT, the task is stopped anyway.

Requests in progress are counted in the task's own network namespace, which covers the proxies of all nodes, including replaced
HAProxy processes. The proxies close their idle connections to the task (worker/proxy/servers.py). If the task has
`request_deadlines`, its requests may outlast the grace period, and the proxies close its streams instead (worker/proxy/streams.py).

On a connection from another service or a published port, idleness looks like a slow response. With `start-first`, waiting delays no
client, so those connections get up to CONNECTION_DRAIN_TIMEOUT to close. Otherwise they get VIP_DRAIN_TIME. The application finishes the
remaining ones after its stop signal.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable, Sequence
from contextlib import suppress
from ipaddress import IPv4Interface, IPv6Interface, ip_interface

from common.aio.singleflight import Singleflight
from common.compose.runtime_policy import runtime_policy
from common.model import Task
from common.model.finishing import grace_period
from common.net.tcp_sockets import CLOSE_WAIT, ESTABLISHED, FIN_WAIT1, SYN_RECEIVED, TcpSocket
from common.protocol import wire

DRAIN_TIMEOUT = 6.0  # seconds; longer than managers take to respond
REQUEST_POLL_INTERVAL = 0.1  # seconds
# seconds; the proxy holds new requests for a minute, which one open WebSocket must not use up
MAX_WAIT_WHILE_HELD = 20.0
VIP_DRAIN_TIME = 1.0  # seconds for the last connections from other services to be accepted
CONNECTION_DRAIN_TIMEOUT = 10.0  # seconds
_ACTIVE_STATES = (SYN_RECEIVED, ESTABLISHED, FIN_WAIT1)  # in FIN_WAIT1, the end of a response may still be unsent
_OPEN_STATES = (*_ACTIVE_STATES, CLOSE_WAIT)  # a client may close its side before it reads the response

Send = Callable[[wire.Message], Awaitable[None]]
ListSockets = Callable[[], Awaitable[Sequence[TcpSocket]]]
SocketFilter = Callable[[TcpSocket], bool]


def request_wait_limit(task: Task, endpoints: Iterable[wire.ServiceEndpoint], timeout: int | None = None) -> float:
    """Return how many seconds a stopping task's requests may take: a user's stop `timeout`, or else its stop grace period."""
    limit = grace_period(task.spec).total_seconds()
    if timeout is not None and timeout >= 0:
        limit = timeout
    is_held = any(endpoint.service_id == task.service_id and endpoint.awaits_replacement for endpoint in endpoints)
    return min(limit, MAX_WAIT_WHILE_HELD) if is_held else limit


def has_clients_to_wait_for(task: Task, route_ports: Collection[int]) -> bool:
    if runtime_policy(task.service_annotations).skips_draining and not task.drains_connections:
        return False
    return bool(route_ports or task.backend_ports)


def should_wait_for_connections(task: Task, endpoints: Iterable[wire.ServiceEndpoint]) -> bool:
    """Return whether the managers have asked for the wait, and another task serves meanwhile."""
    if not task.drains_connections or task.status.state.terminal:
        return False
    backends = (each for endpoint in endpoints if endpoint.service_id == task.service_id for each in endpoint.backends)
    return any(backend.ready and backend.task_id != task.id for backend in backends)


async def wait_for_requests(task: Task, ports: Collection[int], list_connections: ListSockets, limit: float) -> None:
    """Wait until the task has no connections to `ports` from the ingress network, for at most `limit` seconds."""
    is_routed = _build_route_filter(task, ports)

    def is_request(connection: TcpSocket) -> bool:
        return connection.state in _ACTIVE_STATES and is_routed(connection)

    await _wait_until_closed(is_request, list_connections, limit)


async def wait_for_proxied_requests(
    task: Task, ports: Collection[int], list_connections: ListSockets, limit: float
) -> None:
    """Like `wait_for_requests`, but ignore the clients of a port that is published too, whose connections may be idle."""
    is_routed = _build_route_filter(task, ports)
    networks = [interface.network for interface in _list_ingress_interfaces(task)]

    def is_request(connection: TcpSocket) -> bool:
        is_from_proxy = any(connection.remote_address in network for network in networks)
        return connection.state in _ACTIVE_STATES and is_from_proxy and is_routed(connection)

    await _wait_until_closed(is_request, list_connections, limit)


async def wait_for_connections(
    task: Task, route_ports: Collection[int], list_listeners: ListSockets, list_connections: ListSockets
) -> None:
    """Wait a limited time until the task has no connections from other services or published ports."""
    await asyncio.sleep(VIP_DRAIN_TIME)
    ports = {listener.local_port for listener in await list_listeners()}
    is_routed = _build_route_filter(task, route_ports)

    def is_from_client(connection: TcpSocket) -> bool:
        if connection.state not in _OPEN_STATES or connection.local_port not in ports:
            return False
        is_internal = connection.remote_address.is_loopback or connection.remote_address == connection.local_address
        return not is_internal and not is_routed(connection)

    await _wait_until_closed(is_from_client, list_connections, CONNECTION_DRAIN_TIMEOUT - VIP_DRAIN_TIME)


def _list_ingress_interfaces(task: Task) -> list[IPv4Interface | IPv6Interface]:
    ingress = (a for a in task.networks_attachments if a.network and a.network.spec.ingress)
    return [ip_interface(address) for attachment in ingress for address in attachment.addresses]


def _build_route_filter(task: Task, ports: Collection[int]) -> SocketFilter:
    interfaces = _list_ingress_interfaces(task)
    addresses = {interface.ip for interface in interfaces}

    def is_routed(connection: TcpSocket) -> bool:
        if connection.local_port not in ports or connection.remote_address in addresses:
            return False
        # A server that has bound its own name receives the proxy's connections at another address.
        is_from_ingress = any(connection.remote_address in interface.network for interface in interfaces)
        return connection.local_address in addresses or is_from_ingress

    return is_routed


async def _wait_until_closed(is_awaited: SocketFilter, list_connections: ListSockets, limit: float) -> None:
    with suppress(TimeoutError):
        async with asyncio.timeout(limit):
            while any(map(is_awaited, await list_connections())):  # noqa: ASYNC110 (there is no event to wait for)
                await asyncio.sleep(REQUEST_POLL_INTERVAL)


class ConnectionDrainer:
    """Sends drain requests. `wait_programmed` waits for this node's endpoints, and `wait_sent` for its statuses to be sent."""

    def __init__(
        self, wait_programmed: Callable[[], Awaitable[None]], wait_sent: Callable[[], Awaitable[None]]
    ) -> None:
        self._wait_programmed = wait_programmed
        self._wait_statuses_sent = wait_sent
        self._requests = Singleflight(self._request_drain)
        self._send: Send | None = None
        self._in_session = asyncio.Event()
        self._last_request_unanswered = False
        self._request_id = 0
        self._response: asyncio.Future[bool] | None = None

    def begin_session(self, send: Send) -> None:
        self._send = send
        self._in_session.set()

    def end_session(self) -> None:
        self._send = None
        self._in_session.clear()
        self._resolve_request(False)

    def receive(self, message: wire.Drained) -> None:
        if message.id == self._request_id:
            self._resolve_request(True)

    async def wait_drained(self) -> None:
        """Wait until no node routes new connections to any task whose stop was requested or reported before this call."""
        await self._wait_programmed()
        await self._requests.wait_for_fresh_run()

    async def _request_drain(self) -> None:
        if self._last_request_unanswered and self._send is None:  # no manager has connected since
            return
        self._last_request_unanswered = True
        with suppress(TimeoutError):
            async with asyncio.timeout(DRAIN_TIMEOUT):
                while not await self._send_request():
                    await self._in_session.wait()
                self._last_request_unanswered = False

    async def _send_request(self) -> bool:
        """Send one request. Return False if there is no session, or if it ends before the response."""
        await self._wait_statuses_sent()
        if (send := self._send) is None:
            return False
        self._request_id += 1
        self._response = asyncio.get_running_loop().create_future()
        try:
            await send(wire.Drain(id=self._request_id))
        except ConnectionError:
            self._resolve_request(False)
            self._in_session.clear()  # the session is about to end
        return await self._response

    def _resolve_request(self, drained: bool) -> None:
        if self._response is not None and not self._response.done():
            self._response.set_result(drained)
