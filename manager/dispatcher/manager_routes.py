"""Serves the dispatcher's manager-to-manager HTTP API. The client is manager/dispatcher/remote/managers.py."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing
from typing import Protocol

import msgspec
from aiohttp import web

from common.api import http
from common.errors import InvalidArgument, NotFound
from common.protocol import wire
from manager.dispatcher.remote.managers import (
    APPLIED_NODES_PATH,
    HEARTBEATS_PATH,
    LOAD_REPORTS_PATH,
    NETWORK_REPORT_PATH,
    PEER_USAGE_PATH,
    SESSION_ALIVE_PATH,
    TASK_LOG_PATH,
    LeaderHeartbeatAck,
    LoadRequests,
    NodeIdList,
    UsageRequest,
    encode_log_frame,
)
from manager.dispatcher.usage.points import UsagePoint

MISDIRECTED_REQUEST = 421  # returned by a manager that is not the leader


class LocalDispatcher(Protocol):
    def record_heartbeats(self, nodes: Sequence[str]) -> LeaderHeartbeatAck | None:
        """Record heartbeats forwarded by another manager. Return None if this manager is not the leader."""

    async def has_other_live_instance(self, node_id: str, instance: str) -> bool:
        """Return whether a different instance of the node has a live session here."""

    async def wait_for_local_nodes(self, revision: int) -> list[str]:
        """See EndpointDrainBarrier.wait_for_local_nodes."""

    def open_local_log(self, node_id: str, options: wire.LogRequest) -> AsyncGenerator[wire.LogChunk, None] | None:
        """Return the log stream of one of the node's tasks, or None if the node has no session here."""

    async def check_local_node_network(self, node_id: str, request: wire.NetworkRequest) -> wire.NetworkReport | None:
        """Return the node's network report, or None if it has no session here. Raises Unavailable."""

    async def query_reported_usage(self, since: int, step: int, services: frozenset[str] | None) -> list[UsagePoint]:
        """Return the usage reported to this manager."""

    async def query_local_loads(self, requests: LoadRequests) -> dict[str, wire.LoadReport]:
        """Return the task loads of the nodes that have a session here."""


def routes(dispatcher: LocalDispatcher) -> list[web.RouteDef]:
    async def handle_heartbeats(request: web.Request) -> web.Response:
        try:
            body = msgspec.msgpack.decode(await request.read(), type=NodeIdList)
        except msgspec.MsgspecError as error:
            raise InvalidArgument(f"invalid message: {error}") from None
        if (receipt := dispatcher.record_heartbeats(body.nodes)) is None:
            return http.empty_response(MISDIRECTED_REQUEST)
        return web.Response(body=msgspec.msgpack.encode(receipt), content_type="application/octet-stream")

    async def handle_session_probe(request: web.Request) -> web.Response:
        if not await dispatcher.has_other_live_instance(
            request.query.get("node", ""), request.query.get("instance", "")
        ):
            raise NotFound("no other instance of the node has a live session with this manager")
        return http.empty_response()

    async def handle_drain(request: web.Request) -> web.Response:
        revision = request.query.get("revision", "")
        if not (revision.isascii() and revision.isdigit()):
            raise InvalidArgument(f"invalid revision {revision!r}: must be a number")
        nodes = await dispatcher.wait_for_local_nodes(int(revision))
        return web.Response(body=msgspec.msgpack.encode(NodeIdList(nodes)), content_type="application/octet-stream")

    async def handle_log(request: web.Request) -> web.StreamResponse:
        try:
            options = msgspec.json.decode(request.query.get("options", ""), type=wire.LogRequest)
        except msgspec.MsgspecError as error:
            raise InvalidArgument(f"invalid options: {error}") from None
        params = msgspec.structs.replace(options, task_id=request.match_info["id"])
        result = dispatcher.open_local_log(request.query.get("node", ""), params)
        if result is None:
            raise NotFound("the task's node has no session with this manager")
        return await http.stream_response(request, _frames(result), "application/octet-stream", must_complete=True)

    async def handle_network_check(request: web.Request) -> web.Response:
        try:
            params = msgspec.msgpack.decode(await request.read(), type=wire.NetworkRequest)
        except msgspec.MsgspecError as error:
            raise InvalidArgument(f"invalid message: {error}") from None
        report = await dispatcher.check_local_node_network(request.query.get("node", ""), params)
        if report is None:
            raise NotFound("the node has no session with this manager")
        return web.Response(body=wire.encode(report), content_type="application/octet-stream")

    async def handle_usage(request: web.Request) -> web.Response:
        try:
            params = msgspec.msgpack.decode(await request.read(), type=UsageRequest)
        except msgspec.MsgspecError as error:
            raise InvalidArgument(f"invalid message: {error}") from None
        result = await dispatcher.query_reported_usage(params.since, params.step, params.services)
        return web.Response(body=msgspec.msgpack.encode(result), content_type="application/octet-stream")

    async def handle_loads(request: web.Request) -> web.Response:
        try:
            params = msgspec.msgpack.decode(await request.read(), type=dict[str, wire.LoadRequest])
        except msgspec.MsgspecError as error:
            raise InvalidArgument(f"invalid message: {error}") from None
        result = await dispatcher.query_local_loads(params)
        return web.Response(body=msgspec.msgpack.encode(result), content_type="application/octet-stream")

    return [
        web.post(LOAD_REPORTS_PATH, handle_loads),
        web.post(PEER_USAGE_PATH, handle_usage),
        web.post(HEARTBEATS_PATH, handle_heartbeats),
        web.get(SESSION_ALIVE_PATH, handle_session_probe),
        web.get(APPLIED_NODES_PATH, handle_drain),
        web.get(TASK_LOG_PATH, handle_log),
        web.post(NETWORK_REPORT_PATH, handle_network_check),
    ]


async def _frames(stream: AsyncGenerator[wire.LogChunk, None]) -> AsyncGenerator[bytes, None]:
    async with aclosing(stream) as chunks:
        async for chunk in chunks:
            yield encode_log_frame(chunk)
