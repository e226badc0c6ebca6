"""Defines the dispatcher's interface to the other managers, and implements it over mutual TLS.

Followers forward node heartbeats to the leader. Any manager can locate a node's session and stream a task's logs through the
manager that holds it. The server side is manager/dispatcher/manager_routes.py.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Mapping, Sequence
from contextlib import aclosing, asynccontextmanager, suppress
from typing import Protocol

import aiohttp
import msgspec

from common.errors import NotFound, ShoalError, Unavailable
from common.identity.client import ManagerClient, RequestTimeout
from common.protocol import wire
from manager.dispatcher.usage.points import UsagePoint
from manager.store.base import Store

APPLIED_NODES_PATH = "/shoal/v1/told"
HEARTBEATS_PATH, SESSION_ALIVE_PATH, TASK_LOG_PATH = "/shoal/v1/heard", "/shoal/v1/alive", "/shoal/v1/tasks/{id}/log"
NETWORK_REPORT_PATH, PEER_USAGE_PATH, LOAD_REPORTS_PATH = "/shoal/v1/examined", "/shoal/v1/used", "/shoal/v1/loads"
LEADER_POLL_INTERVAL = 0.1  # seconds between checks for a leader change during a request
QUERY_TIMEOUTS = RequestTimeout(3.5, connect=1.0)  # for queries about a node's session
PROBE_TIMEOUTS = RequestTimeout(10.0, connect=5.0)  # for locating a session; allows for a busy manager
# exceeds the node's timeout in manager/dispatcher/rpc.py
NETWORK_REPORT_TIMEOUTS = RequestTimeout(65.0, connect=1.0)
USAGE_TIMEOUTS = RequestTimeout(30.0, connect=1.0)  # covers reading several days of history
LOAD_TIMEOUTS = RequestTimeout(7.0, connect=1.0)  # exceeds the node's timeout in manager/dispatcher/rpc.py
LOG_STREAM_TIMEOUTS = RequestTimeout(None, connect=1.0)
LENGTH_PREFIX_BYTES = 4  # before each log chunk
MAX_CHUNK_BYTES = 64 << 20
LoadRequests = Mapping[str, wire.LoadRequest]  # by node ID


class NodeIdList(msgspec.Struct, frozen=True):
    """Lists node IDs: either the nodes with new heartbeats, or those that have applied their assignments."""

    nodes: list[str]


class LeaderHeartbeatAck(msgspec.Struct, frozen=True):
    """Acknowledges forwarded heartbeats. See manager/dispatcher/heartbeat_acks.py.

    `term` is the responder's term, or 0 if it is not the leader yet. `confirmed_at` is when a quorum last confirmed that term.
    `received_at` and `confirmed_at` use the leader's clock, and `revision` is its store revision.
    """

    term: int
    received_at: float = msgspec.field(name="heard")
    confirmed_at: float = msgspec.field(name="led")
    revision: int


class UsageRequest(msgspec.Struct, frozen=True):
    """Carries the arguments of `UsageRecorder.read`."""

    since: int
    step: int
    services: frozenset[str] | None  # service IDs, routes or node IDs


class RemoteManagers(Protocol):
    def leader(self) -> str | None:
        """Return the leader's host:port, "" if this manager is the leader, or None if the leader is unknown."""

    async def forward_heartbeats(self, nodes: Sequence[str], timeout: float) -> LeaderHeartbeatAck:
        """Forward the heartbeats of `nodes` to the remote leader. Raises Unavailable."""

    async def call_leader(self, method: str, path: str, body: bytes, timeout: float) -> bytes:
        """Send a request to the remote leader, with a timeout of `timeout` seconds. Raises Unavailable."""

    async def has_session(self, node_id: str, instance: str) -> bool:
        """Return whether another manager has a session with a different instance of the node. Unreachable managers count as False."""

    async def nodes_at_revision(self, revision: int) -> list[str]:
        """Return the IDs of the nodes connected to other managers that have applied their assignments up to `revision`."""

    def log(self, node_id: str, options: wire.LogRequest) -> AsyncGenerator[wire.LogChunk, None]:
        """Stream a task's log through the manager that holds its node's session.

        Raises NotFound if no manager holds it, and Unavailable if an unreachable manager might.
        """

    async def request_network_report(self, node_id: str, request: wire.NetworkRequest) -> wire.NetworkReport:
        """Request a network report through the manager that holds the node's session. Raises like `log`, or the remote error."""

    async def query_usage(
        self, since: int, step: int, services: frozenset[str] | None
    ) -> Mapping[str, list[UsagePoint] | None]:
        """Return the usage history of each other manager by its address, with None for those that do not respond."""

    async def query_loads(self, requests: LoadRequests) -> dict[str, wire.LoadReport]:
        """Return load reports from the nodes that are connected to other managers."""


class NoRemoteManagers:
    """Implements `RemoteManagers` for a standalone manager."""

    def __init__(self, store: Store) -> None:
        self._store = store

    def leader(self) -> str | None:
        return "" if self._store.is_leader() else None

    async def forward_heartbeats(self, nodes: Sequence[str], timeout: float) -> LeaderHeartbeatAck:
        raise Unavailable("the cluster has no other managers")

    async def call_leader(self, method: str, path: str, body: bytes, timeout: float) -> bytes:
        raise Unavailable("the cluster has no other managers")

    async def has_session(self, node_id: str, instance: str) -> bool:
        return False

    def log(self, node_id: str, options: wire.LogRequest) -> AsyncGenerator[wire.LogChunk, None]:
        raise NotFound("the cluster has no other managers")

    async def nodes_at_revision(self, revision: int) -> list[str]:
        return []

    async def request_network_report(self, node_id: str, request: wire.NetworkRequest) -> wire.NetworkReport:
        raise NotFound("the cluster has no other managers")

    async def query_usage(
        self, since: int, step: int, services: frozenset[str] | None
    ) -> Mapping[str, list[UsagePoint] | None]:
        return {}

    async def query_loads(self, requests: LoadRequests) -> dict[str, wire.LoadReport]:
        return {}


class RemoteManagersClient:
    """Implements `RemoteManagers` over mutual TLS, and is usable only inside `open()`.

    `addresses` returns the host:port of every other manager, and `context` returns the client TLS context.
    """

    def __init__(
        self,
        leader: Callable[[], str | None],
        addresses: Callable[[], Sequence[str]],
        context: Callable[[], ssl.SSLContext],
    ) -> None:
        self.leader = leader
        self._addresses = addresses
        self._client, self._heartbeat_client = ManagerClient(context), ManagerClient(context)

    @asynccontextmanager
    async def open(self) -> AsyncIterator[None]:
        """Open both clients. Heartbeats use a dedicated connection that stays open.

        A new connection to a busy leader could delay heartbeats past their deadline. All of this manager's nodes would then reconnect
        to that leader.
        """
        async with self._client, self._heartbeat_client:
            yield

    async def forward_heartbeats(self, nodes: Sequence[str], timeout: float) -> LeaderHeartbeatAck:
        response = await self._call_leader(
            self._heartbeat_client, "POST", HEARTBEATS_PATH, msgspec.msgpack.encode(NodeIdList([*nodes])), timeout
        )
        return msgspec.msgpack.decode(response, type=LeaderHeartbeatAck)

    async def call_leader(self, method: str, path: str, body: bytes, timeout: float) -> bytes:
        return await self._call_leader(self._client, method, path, body, timeout)

    async def _call_leader(self, client: ManagerClient, method: str, path: str, body: bytes, timeout: float) -> bytes:
        """Send the request once, and wait for the response as long as the leader does not change."""
        leader = self.leader()
        if not leader:
            raise Unavailable("no other manager is the leader")
        call = asyncio.ensure_future(client.call(method, leader, path, body, RequestTimeout(timeout, timeout)))
        try:
            while not call.done():
                if self.leader() != leader:
                    raise Unavailable("the leader has changed")
                await asyncio.wait((call,), timeout=LEADER_POLL_INTERVAL)
            return call.result()
        except ShoalError as error:
            raise Unavailable(error.message) from None
        finally:
            call.cancel()
            await asyncio.gather(call, return_exceptions=True)

    async def has_session(self, node_id: str, instance: str) -> bool:
        probes = (self._has_session_at(address, node_id, instance) for address in self._addresses())
        return any(await asyncio.gather(*probes))

    async def nodes_at_revision(self, revision: int) -> list[str]:
        responses = await asyncio.gather(
            *(self._fetch_nodes_at_revision(address, revision) for address in self._addresses())
        )
        return [node_id for response in responses for node_id in response]

    async def _fetch_nodes_at_revision(self, address: str, revision: int) -> list[str]:
        try:
            response = await self._client.call(
                "GET", address, APPLIED_NODES_PATH, limit=QUERY_TIMEOUTS, revision=str(revision)
            )
            return msgspec.msgpack.decode(response, type=NodeIdList).nodes
        except (ShoalError, msgspec.MsgspecError):
            return []

    async def log(self, node_id: str, options: wire.LogRequest) -> AsyncGenerator[wire.LogChunk, None]:
        query = {"node": node_id, "options": msgspec.json.encode(options).decode()}
        path = TASK_LOG_PATH.replace("{id}", options.task_id)
        async with aclosing(self._reachable_addresses()) as addresses:
            async for address in addresses:
                try:
                    async with self._client.request(
                        "GET", address, path, LOG_STREAM_TIMEOUTS, params=query
                    ) as response:
                        if response.status != 200:
                            continue
                        async for chunk in read_log_frames(response.content):
                            yield chunk
                        return
                except (aiohttp.ClientError, OSError):
                    continue
        raise NotFound("the task's node is not connected to any manager", ("task", options.task_id))

    async def request_network_report(self, node_id: str, request: wire.NetworkRequest) -> wire.NetworkReport:
        async with aclosing(self._reachable_addresses()) as addresses:
            async for address in addresses:
                with suppress(NotFound, msgspec.MsgspecError):
                    response = await self._client.call(
                        "POST",
                        address,
                        NETWORK_REPORT_PATH,
                        wire.encode(request),
                        NETWORK_REPORT_TIMEOUTS,
                        node=node_id,
                    )
                    return msgspec.msgpack.decode(response, type=wire.NetworkReport)
        raise NotFound("the node is not connected to any manager", ("node", node_id))

    async def query_usage(
        self, since: int, step: int, services: frozenset[str] | None
    ) -> Mapping[str, list[UsagePoint] | None]:
        addresses, body = self._addresses(), msgspec.msgpack.encode(UsageRequest(since, step, services))
        responses = await asyncio.gather(*(self._fetch_usage(address, body) for address in addresses))
        return dict(zip(addresses, responses, strict=True))

    async def _fetch_usage(self, address: str, body: bytes) -> list[UsagePoint] | None:
        try:
            return msgspec.msgpack.decode(
                await self._client.call("POST", address, PEER_USAGE_PATH, body, USAGE_TIMEOUTS), type=list[UsagePoint]
            )
        except (ShoalError, msgspec.MsgspecError):
            return None

    async def query_loads(self, requests: LoadRequests) -> dict[str, wire.LoadReport]:
        body = msgspec.msgpack.encode(requests)
        responses = await asyncio.gather(
            *(self._fetch_loads(address, body) for address in self._addresses() if requests)
        )
        return {node_id: report for response in responses for node_id, report in response.items()}

    async def _fetch_loads(self, address: str, body: bytes) -> dict[str, wire.LoadReport]:
        try:
            response = await self._client.call("POST", address, LOAD_REPORTS_PATH, body, LOAD_TIMEOUTS)
            return msgspec.msgpack.decode(response, type=dict[str, wire.LoadReport])
        except (ShoalError, msgspec.MsgspecError):
            return {}

    async def _reachable_addresses(self) -> AsyncGenerator[str, None]:
        """Yield the addresses of the managers that respond, fastest first. Raises Unavailable at the end if any did not.

        Probing first avoids waiting minutes on a long request to a machine that has lost power.
        """
        probes = [asyncio.create_task(self._probe(address)) for address in self._addresses()]
        unreachable = []
        try:
            for probe in asyncio.as_completed(probes):
                address, reachable = await probe
                if reachable:
                    yield address
                else:
                    unreachable.append(address)
        finally:
            for task in probes:
                task.cancel()
            await asyncio.gather(*probes, return_exceptions=True)
        if unreachable:
            managers = f"the manager{'s' if len(unreachable) > 1 else ''} at {', '.join(sorted(unreachable))}"
            raise Unavailable(
                f"the node is not connected to any reachable manager, and {managers} did not respond in time"
            )

    async def _probe(self, address: str) -> tuple[str, bool]:
        try:
            async with self._client.request("GET", address, SESSION_ALIVE_PATH, PROBE_TIMEOUTS):
                return address, True
        except (aiohttp.ClientError, OSError):
            return address, False

    async def _has_session_at(self, address: str, node_id: str, instance: str) -> bool:
        try:
            await self._client.call(
                "GET", address, SESSION_ALIVE_PATH, limit=QUERY_TIMEOUTS, node=node_id, instance=instance
            )
        except ShoalError:
            return False
        return True


def encode_log_frame(chunk: wire.LogChunk) -> bytes:
    data = wire.encode(chunk)
    return len(data).to_bytes(LENGTH_PREFIX_BYTES, "big") + data


async def read_log_frames(stream: aiohttp.StreamReader) -> AsyncGenerator[wire.LogChunk, None]:
    """Decode the frames from `encode_log_frame` up to and including the final chunk. A truncated stream yields an error chunk."""
    try:
        while True:
            size = int.from_bytes(await stream.readexactly(LENGTH_PREFIX_BYTES), "big")
            if size > MAX_CHUNK_BYTES:
                raise aiohttp.ClientPayloadError("log chunk is too large")
            chunk = msgspec.msgpack.decode(await stream.readexactly(size), type=wire.LogChunk)
            yield chunk
            if chunk.end:
                return
    except (asyncio.IncompleteReadError, aiohttp.ClientError, OSError, msgspec.MsgspecError):
        yield wire.LogChunk(
            id="", end=True, error="lost connection to the manager that serves the task's node", lost=True
        )
