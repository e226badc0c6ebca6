"""Serves a replica node's side of the replication protocol on the peer port. Only the volume's assigned primary may call it."""

from __future__ import annotations

import asyncio
import re
import socket
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass
from datetime import datetime

import msgspec
from aiohttp import web

from common.api import http
from common.errors import Conflict, Forbidden, InvalidArgument
from common.identity.tls import PeerIdentity
from common.model import EPOCH, VolumePlacement
from common.net.keepalive import enable_keepalive, shut_down_when_unresponsive
from worker.engine.container.waiters import RecurringEvent
from worker.peers.server import PeerRoute
from worker.storage.replication.manifest import FINGERPRINT_KEY_SIZE
from worker.storage.replication.replica_store import ReplicaMetadata, ReplicaSyncCommit, VolumeReplicaStore
from worker.volumes.history import VolumeHistory

REPLICATION_PATH = "/shoal/v1/copies/"
_VOLUME_PATH = REPLICATION_PATH + "{name}"
_RUN_PATTERN = "[0-9a-f]{16}"
_SYNC_PATH = _VOLUME_PATH + "/{run:" + _RUN_PATTERN + "}"
_MAX_COMMIT_SIZE = 1 << 20  # bytes
_ASSIGNMENT_WAIT_TIMEOUT = 2.0  # seconds; the primary may receive a placement before this node does


class ReplicaStateResponse(msgspec.Struct):
    """Identifies the snapshot that a replica holds. `id` is "" if the replica is incomplete."""

    id: str
    logical_time: datetime = EPOCH  # the next snapshot must be ordered after this
    commits_groups: bool = False  # 0.8.0 ignores the `others` of a commit


@dataclass(eq=False)
class VolumeReplicaReceiver:
    """Handles sync requests from primaries.
    `get_placement` returns a volume's placement if this node should hold a replica of it, otherwise None. `begin_sync` takes a volume
    name and the primary's lineage and history, and returns the snapshot that the sync starts from.
    """

    replica_store: VolumeReplicaStore
    get_placement: Callable[[str], VolumePlacement | None]
    placements_changed: RecurringEvent[None]
    begin_sync: Callable[[str, str, VolumeHistory], Awaitable[ReplicaMetadata | None]]
    on_commit: Callable[[], None]

    def routes(self) -> Sequence[PeerRoute]:
        return (
            PeerRoute("GET", _VOLUME_PATH, self._handle_state),
            PeerRoute("POST", f"{_VOLUME_PATH}/list", self._handle_manifest),
            PeerRoute("PUT", _SYNC_PATH + "/{number:[1-9][0-9]{0,8}}", self._handle_segment),
            PeerRoute("POST", _SYNC_PATH, self._handle_commit),
            PeerRoute("PUT", _SYNC_PATH + "/index", self._handle_index),
        )

    def _authorize(self, request: web.Request, peer: PeerIdentity) -> str:
        """Check that the caller is the primary, and return the volume name. Raises Forbidden."""
        name = request.match_info["name"]
        require_volume_primary(name, self.get_placement(name), peer.node_id)
        if connection := _find_socket(request):
            enable_keepalive(connection)  # a primary that dies mid-request would otherwise hold the lock for hours
        return name

    async def _handle_state(self, request: web.Request, peer: PeerIdentity) -> web.Response:
        """Return the replica's snapshot ID. This is the first request of every sync."""
        with suppress(TimeoutError):
            async with asyncio.timeout(_ASSIGNMENT_WAIT_TIMEOUT):
                while (
                    placement := self.get_placement(request.match_info["name"])
                ) is None or placement.primary != peer.node_id:
                    await self.placements_changed.next_occurrence()
        name = self._authorize(request, peer)
        metadata = await self.begin_sync(name, request.query.get("lineage", ""), _parse_history(request))
        if metadata is None:
            return http.json_response(ReplicaStateResponse("", commits_groups=True))
        logical_time = max(metadata.taken_at, metadata.logical_time)
        return http.json_response(ReplicaStateResponse(metadata.id, logical_time, commits_groups=True))

    async def _handle_manifest(self, request: web.Request, peer: PeerIdentity) -> web.StreamResponse:
        name, key = self._authorize(request, peer), await request.read()
        if len(key) != FINGERPRINT_KEY_SIZE:
            raise InvalidArgument(f"the fingerprint key must be {FINGERPRINT_KEY_SIZE} bytes long")
        if connection := _find_socket(request):
            shut_down_when_unresponsive(connection)  # the kernel's retransmissions would hold the lock for minutes
        async with self.replica_store.locks[name]:
            self._authorize(request, peer)  # the replica may have been dropped during the wait
            return await http.stream_response(
                request, self.replica_store.stream_manifest(name, key), "application/octet-stream", must_complete=True
            )

    async def _handle_segment(self, request: web.Request, peer: PeerIdentity) -> web.Response:
        name, sync_id, number = (
            self._authorize(request, peer),
            request.match_info["run"],
            int(request.match_info["number"]),
        )
        if request.content_length is None:
            raise InvalidArgument("the Content-Length header is required")
        async with self.replica_store.locks[name]:
            self._authorize(request, peer)
            await self.replica_store.add_segment(name, sync_id, number, request.content_length, _iter_body(request))
        return http.empty_response()

    async def _handle_index(self, request: web.Request, peer: PeerIdentity) -> web.Response:
        name = self._authorize(request, peer)
        if request.content_length is None:
            raise InvalidArgument("the Content-Length header is required")
        async with self.replica_store.locks[name]:
            await self.replica_store.adopt_index(
                name, request.match_info["run"], peer.node_id, request.content_length, _iter_body(request)
            )
        return http.empty_response()

    async def _handle_commit(self, request: web.Request, peer: PeerIdentity) -> web.Response:
        name, body = self._authorize(request, peer), await http.read_large_body(request, _MAX_COMMIT_SIZE)
        try:
            commit = msgspec.json.decode(body, type=ReplicaSyncCommit)
        except msgspec.MsgspecError as error:
            raise InvalidArgument(f"invalid sync commit: {error}") from None
        run = request.match_info["run"]
        members = commit.list_members(name, run)
        names = sorted({member.volume for member in members})
        if len(names) < len(members) or not all(re.fullmatch(_RUN_PATTERN, member.run) for member in members):
            raise InvalidArgument("invalid sync commit: it must name each volume once, with the ID of its sync")
        for volume in names:
            require_volume_primary(volume, self.get_placement(volume), peer.node_id)

        async with AsyncExitStack() as stack:
            for volume in names:  # a fixed lock order prevents deadlocks
                await stack.enter_async_context(self.replica_store.locks[volume])
            for member in members:
                placement = self.get_placement(member.volume)
                if placement is None or placement.epoch != member.metadata.epoch:
                    raise Conflict(f"the primary of volume {member.volume} has changed", ("volume", member.volume))
            stack.callback(self.on_commit)  # a sync that fails while it is applied stays committed
            await self.replica_store.commit(name, run, commit)
        return http.empty_response()


def _find_socket(request: web.Request) -> socket.socket | None:
    return request.transport.get_extra_info("socket") if request.transport is not None else None


def _parse_history(request: web.Request) -> VolumeHistory:
    try:
        return msgspec.json.decode(request.query.get("history", ""), type=VolumeHistory)
    except msgspec.MsgspecError as error:
        raise InvalidArgument(f"invalid volume history: {error}") from None


def require_volume_primary(name: str, placement: VolumePlacement | None, node_id: str) -> None:
    if placement is None or placement.primary != node_id:
        raise Forbidden(
            f"node {node_id} is not allowed to replicate volume {name} to this node: it is not the assigned primary",
            ("node", node_id),
        )


async def _iter_body(request: web.Request) -> AsyncIterator[bytes]:
    async for chunk in request.content.iter_any():
        yield chunk
