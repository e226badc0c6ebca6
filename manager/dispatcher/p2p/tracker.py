"""Serves the blob index. Only the leader keeps it, so that each blob has one download chain per cluster.

Workers send reports and source requests over their sessions, and followers forward both to the leader. The index is not in the
store, so after an election all workers report their blobs again (wire.BlobInventoryRequest). Requests wait for these reports, so that the
nodes do not all fall back to the upstream registry together. They do fall back if no leader is reachable for LEADER_WAIT_TIMEOUT.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from typing import TypeVar

import msgspec
from aiohttp import web

from common.api import http
from common.auth import grants
from common.errors import InvalidArgument, ShoalError, Unavailable
from common.model import Cluster, Node
from common.protocol import wire
from manager.dispatcher.p2p.index import BlobLocationIndex, BlobSourceChoice
from manager.dispatcher.remote.managers import RemoteManagers
from manager.dispatcher.sole_node import sleep_between_checks
from manager.store.base import Store

REPORT_PATH, SOURCE_PATH, HOLDERS_PATH = "/shoal/v1/content/holds", "/shoal/v1/content/ask", "/shoal/v1/content/holders"
LEADER_POLL_INTERVAL = 0.25  # seconds
BATCH_DELAY = 0.02  # seconds to collect reports before forwarding them
LEADER_REQUEST_TIMEOUT = 5.0  # seconds
LEADER_WAIT_TIMEOUT = 5.0  # seconds; requests stop waiting once there has been no leader for this long
INDEX_WARMUP_PERIOD = 2.5  # seconds for workers to report to a new leader
MAX_PENDING_REPORTS = 10_000  # on overflow, all workers are asked to report again
MAX_MESSAGE_SIZE = 64 << 20  # bytes, between managers
MISDIRECTED_REQUEST = 421  # returned by a manager that is not the leader

T = TypeVar("T")


class ForwardedBlobReports(msgspec.Struct, frozen=True):
    """Holds the (node ID, report) pairs that are forwarded to the leader, in order of arrival."""

    messages: list[tuple[str, wire.BlobInventory]]


class ForwardedBlobSourceRequest(msgspec.Struct, frozen=True):
    node_id: str
    source_request: wire.BlobSourceRequest = msgspec.field(name="question")


class BlobTracker:
    """Tracks which nodes have which blobs. `request_inventories` makes this manager's workers report all their blobs again."""

    def __init__(
        self,
        store: Store,
        other_managers: RemoteManagers,
        cluster_key: Callable[[], bytes],
        request_inventories: Callable[[], None],
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._store = store
        self._other_managers = other_managers
        self._cluster_key = cluster_key
        self._request_inventories = request_inventories
        self._clock = clock
        self._index = BlobLocationIndex(lambda node_id: bool(self._peer_address(node_id)))
        self._pending_reports: list[tuple[str, wire.BlobInventory]] = []
        self._has_pending = asyncio.Event()
        self._synced_leader: str | None = None  # the leader that has the reports of this manager's workers
        self._leader_seen_at = clock()  # when a leader was last known
        self._warmup_deadline = 0.0  # when all workers should have reported to the new leader

    def routes(self) -> list[web.RouteDef]:
        return [
            web.post(REPORT_PATH, self._serve_reports),
            web.post(SOURCE_PATH, self._serve_source_request),
            web.get(HOLDERS_PATH, self._serve_holders),
        ]

    def grant_signing_key(self, node_id: str) -> bytes:
        salt = next((cluster.grant_salt for cluster in self._store.view().all(Cluster)), b"")
        key = self._cluster_key()
        return grants.derive_grant_key(key, node_id, salt) if key else b""

    def handle_report(self, node_id: str, message: wire.BlobInventory) -> None:
        """Apply a worker's blob report, or queue it for the leader."""
        if self._check_leadership():
            self._apply_report(node_id, message)
        elif len(self._pending_reports) < MAX_PENDING_REPORTS:
            self._pending_reports.append((node_id, message))
            self._has_pending.set()
        else:
            self._synced_leader = None

    async def find_source(self, node_id: str, request: wire.BlobSourceRequest) -> wire.BlobSourceReply:
        """Return the leader's response to a worker's source request. If there is no leader, direct the worker to the upstream."""
        self._check_leadership()
        started_at = self._clock()
        while self._clock() < min(started_at, self._leader_seen_at) + LEADER_WAIT_TIMEOUT:
            with suppress(ShoalError, msgspec.MsgspecError):
                return await self._query_leader(ForwardedBlobSourceRequest(node_id, request))
            await asyncio.sleep(LEADER_POLL_INTERVAL)
        return wire.BlobSourceReply(id=request.id, upstream=request.upstream)

    async def _query_leader(self, forwarded: ForwardedBlobSourceRequest) -> wire.BlobSourceReply:
        if self._check_leadership():
            return await self._choose_source(forwarded)
        response = await self._other_managers.call_leader(
            "POST", SOURCE_PATH, msgspec.msgpack.encode(forwarded), LEADER_REQUEST_TIMEOUT
        )
        return msgspec.msgpack.decode(response, type=wire.BlobSourceReply)

    async def holders(self, digest: bytes) -> list[str]:
        """Return the IDs of the live nodes that have the complete blob. Raises Unavailable if no leader is reachable."""
        if self._check_leadership():
            return self._index.holders(digest)
        response = await self._other_managers.call_leader(
            "GET", f"{HOLDERS_PATH}?digest={digest.hex()}", b"", LEADER_REQUEST_TIMEOUT
        )
        return msgspec.json.decode(response, type=list[str])

    async def run(self) -> None:
        """Forward worker reports to the leader, and request full reports after each leader change."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._forward_reports(), name="blob report forwarder")
            group.create_task(self._watch_leader(), name="blob tracker leader watch")

    async def _watch_leader(self) -> None:
        while True:
            self._check_leadership()
            await sleep_between_checks(self._store, LEADER_POLL_INTERVAL)

    def _check_leadership(self) -> bool:
        """Return whether this manager is the leader. If the leader has changed, reset the index and request full reports."""
        leader, now = self._other_managers.leader(), self._clock()
        if leader != self._synced_leader:
            self._index.clear()
            self._pending_reports.clear()
            self._synced_leader = leader
            self._warmup_deadline = now + (INDEX_WARMUP_PERIOD if self._store.view().count(Node) > 1 else 0.0)
            if leader is not None:
                self._request_inventories()
        if leader is not None:
            self._leader_seen_at = now
        return leader == ""

    async def _forward_reports(self) -> None:
        while True:
            await self._has_pending.wait()
            await asyncio.sleep(BATCH_DELAY)
            self._has_pending.clear()
            messages, self._pending_reports = self._pending_reports, []
            try:
                await self._other_managers.call_leader(
                    "POST", REPORT_PATH, msgspec.msgpack.encode(ForwardedBlobReports(messages)), LEADER_REQUEST_TIMEOUT
                )
            except Unavailable:
                await asyncio.sleep(LEADER_REQUEST_TIMEOUT)
                if not self._check_leadership():
                    self._synced_leader = None  # forces full reports, which replace the lost ones

    def _apply_report(self, node_id: str, message: wire.BlobInventory) -> None:
        for digest in message.lost:
            self._index.remove_holder(node_id, digest)
        for public, digests in ((True, message.public), (False, message.private)):
            for digest in digests:
                self._index.add_holder(node_id, digest, public=public)
        self._index.record_downloads(node_id, message.receiving, self._clock())

    async def _choose_source(self, forwarded: ForwardedBlobSourceRequest) -> wire.BlobSourceReply:
        """Choose a source. A new leader first waits for reports about an unknown blob, and raises Unavailable if it is deposed."""
        request = forwarded.source_request
        while self._clock() < self._warmup_deadline and request.digest not in self._index:
            await asyncio.sleep(LEADER_POLL_INTERVAL)
            if not self._check_leadership():
                raise Unavailable("the leader has changed")
        choice = self._index.choose_source(
            forwarded.node_id,
            request.digest,
            self._clock(),
            proved=request.authorized,
            public=request.public,
            avoid=request.avoid,
            upstream=request.upstream,
            joins=request.joins,
        )
        return self._build_reply(choice, forwarded.node_id, request)

    def _build_reply(
        self, choice: BlobSourceChoice, requester: str, request: wire.BlobSourceRequest
    ) -> wire.BlobSourceReply:
        if not choice.node:
            return wire.BlobSourceReply(id=request.id, upstream=choice.upstream)
        key = self.grant_signing_key(choice.node)
        grant = grants.issue_blob_grant(
            key, requester, request.digest, allow_private=request.authorized, now=time.time()
        )
        return wire.BlobSourceReply(
            id=request.id, node_id=choice.node, address=self._peer_address(choice.node), grant=grant
        )

    def grant_source(self, node_id: str, requester: str, digest: str) -> wire.BlobSourceReply:
        """Return a reply that lets `requester` fetch a blob from a known holder. The address is empty if that node is unavailable."""
        request = wire.BlobSourceRequest(id="", digest=bytes.fromhex(digest.removeprefix("sha256:")), authorized=True)
        return self._build_reply(BlobSourceChoice(node=node_id), requester, request)

    def _peer_address(self, node_id: str) -> str:
        node = self._store.view().get(Node, node_id)
        return node.description.peer_address if node is not None and node.status.state == "ready" else ""

    # -- requests from other managers

    async def _serve_reports(self, request: web.Request) -> web.Response:
        reports = await _decode_body(request, ForwardedBlobReports)
        if not self._check_leadership():
            return http.empty_response(MISDIRECTED_REQUEST)
        for node_id, message in reports.messages:
            self._apply_report(node_id, message)
        return http.empty_response()

    async def _serve_source_request(self, request: web.Request) -> web.Response:
        forwarded = await _decode_body(request, ForwardedBlobSourceRequest)
        if not self._check_leadership():
            return http.empty_response(MISDIRECTED_REQUEST)
        return web.Response(body=msgspec.msgpack.encode(await self._choose_source(forwarded)))

    async def _serve_holders(self, request: web.Request) -> web.Response:
        if not self._check_leadership():
            return http.empty_response(MISDIRECTED_REQUEST)
        try:
            digest = bytes.fromhex(request.query.get("digest", ""))
        except ValueError:
            raise InvalidArgument("invalid digest: must be hexadecimal") from None
        return http.json_response(self._index.holders(digest))


async def _decode_body(request: web.Request, kind: type[T]) -> T:
    try:
        return msgspec.msgpack.decode(await http.read_large_body(request, MAX_MESSAGE_SIZE), type=kind)
    except msgspec.MsgspecError as error:
        raise InvalidArgument(f"invalid message: {error}") from None
