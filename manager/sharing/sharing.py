"""The index of blobs at work: kept by the leader alone, so that a blob has one chain per cluster, and fed by all managers.

Workers tell and ask over their sessions; a manager that does not lead passes both on. Nothing of this is in the store: a new
leader knows nothing, and the workers tell it again (Recount): questions wait for that, so that not all nodes turn to the upstream at once.
Where no leader can be asked for longer, blobs come from there.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from typing import TypeVar

import msgspec
from aiohttp import web

from common import grants, http, wire
from common.errors import InvalidArgument, ShoalError, Unavailable
from common.model import Cluster, Node
from manager.remote.managers import RemoteManagers
from manager.sharing.index import BlobIndex, SourceChoice
from manager.store.base import Store

REPORT_PATH, SOURCE_PATH, HOLDERS_PATH = "/shoal/v1/content/holds", "/shoal/v1/content/ask", "/shoal/v1/content/holders"
LEADER_POLL_INTERVAL = 0.25  # seconds between looks at who leads
BATCH_DELAY = 0.02  # seconds in which what workers tell is collected for the leader
LEADER_REQUEST_TIMEOUT = 5.0  # seconds that the leader may take to answer
LEADER_WAIT_TIMEOUT = (
    5.0  # seconds for which a question waits for a new leader, and after which there is hardly one soon
)
INDEX_WARMUP_PERIOD = 2.5  # seconds in which a new leader is told who holds what
MAX_PENDING_REPORTS = (
    10_000  # messages of workers that wait for the leader: those that are too many are told again later
)
MAX_MESSAGE_SIZE = 64 << 20  # bytes of one message between managers
MISDIRECTED_REQUEST = 421  # the status of a manager that does not lead

T = TypeVar("T")


class ForwardedReports(msgspec.Struct, frozen=True):
    """What workers told, by the order in which they did: (node id, message)."""

    messages: list[tuple[str, wire.Holds]]


class ForwardedSourceRequest(msgspec.Struct, frozen=True):
    node_id: str
    question: wire.BlobSourceRequest


class BlobTracker:
    """`recount` has all workers of this manager tell their blobs again. `clock` is monotonic."""

    def __init__(
        self,
        store: Store,
        others: RemoteManagers,
        cluster_key: Callable[[], bytes],
        recount: Callable[[], None],
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._store = store
        self._other_managers = others
        self._cluster_key = cluster_key
        self._request_inventories = recount
        self._clock = clock
        self._index = BlobIndex(lambda node_id: bool(self._peer_address(node_id)))
        self._pending_reports: list[tuple[str, wire.Holds]] = []
        self._has_pending = asyncio.Event()
        self._synced_leader: str | None = None  # the leader that knows what this manager's workers hold
        self._leader_seen_at = clock()  # when there was a leader the last time
        self._warmup_deadline = 0.0  # when the leader has been told by all

    def routes(self) -> list[web.RouteDef]:
        return [
            web.post(REPORT_PATH, self._serve_reports),
            web.post(SOURCE_PATH, self._serve_source_request),
            web.get(HOLDERS_PATH, self._serve_holders),
        ]

    def grant_key(self, node_id: str) -> bytes:
        salt = next((cluster.grant_salt for cluster in self._store.view().all(Cluster)), b"")
        key = self._cluster_key()
        return grants.derive_grant_key(key, node_id, salt) if key else b""

    def handle_report(self, node_id: str, message: wire.Holds) -> None:
        """A worker told what it holds."""
        if self._check_leadership():
            self._apply_report(node_id, message)
        elif len(self._pending_reports) < MAX_PENDING_REPORTS:
            self._pending_reports.append((node_id, message))
            self._has_pending.set()
        else:
            self._synced_leader = None

    async def find_source(self, node_id: str, question: wire.BlobSourceRequest) -> wire.BlobSourceReply:
        """A worker's question, answered by the leader; without one the worker may have the blob from the upstream."""
        self._check_leadership()
        asked = self._clock()
        while self._clock() < min(asked, self._leader_seen_at) + LEADER_WAIT_TIMEOUT:
            with suppress(ShoalError, msgspec.MsgspecError):
                return await self._query_leader(ForwardedSourceRequest(node_id, question))
            await asyncio.sleep(LEADER_POLL_INTERVAL)
        return wire.BlobSourceReply(id=question.id, upstream=question.upstream)

    async def _query_leader(self, asked: ForwardedSourceRequest) -> wire.BlobSourceReply:
        if self._check_leadership():
            return await self._choose_source(asked)
        answer = await self._other_managers.call_leader(
            "POST", SOURCE_PATH, msgspec.msgpack.encode(asked), LEADER_REQUEST_TIMEOUT
        )
        return msgspec.msgpack.decode(answer, type=wire.BlobSourceReply)

    async def holders(self, digest: bytes) -> list[str]:
        """Ids of the living nodes that hold all of the blob. Raises Unavailable where no leader can be asked."""
        if self._check_leadership():
            return self._index.holders(digest)
        answer = await self._other_managers.call_leader(
            "GET", f"{HOLDERS_PATH}?digest={digest.hex()}", b"", LEADER_REQUEST_TIMEOUT
        )
        return msgspec.json.decode(answer, type=list[str])

    async def run(self) -> None:
        """Pass on what workers tell, and have them tell it again to each new leader, for ever."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._forward_reports(), name="pass on who holds what")
            group.create_task(self._watch_leader(), name="leader of the shared cache")

    async def _watch_leader(self) -> None:
        while True:
            self._check_leadership()
            await asyncio.sleep(LEADER_POLL_INTERVAL)

    def _check_leadership(self) -> bool:
        """Whether this manager does. Who leads since a moment ago has to be told anew by all workers."""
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
                    "POST", REPORT_PATH, msgspec.msgpack.encode(ForwardedReports(messages)), LEADER_REQUEST_TIMEOUT
                )
            except Unavailable:
                await asyncio.sleep(LEADER_REQUEST_TIMEOUT)
                if not self._check_leadership():
                    self._synced_leader = None  # what was lost is told again

    def _apply_report(self, node_id: str, message: wire.Holds) -> None:
        for digest in message.lost:
            self._index.remove_holder(node_id, digest)
        for public, digests in ((True, message.public), (False, message.private)):
            for digest in digests:
                self._index.add_holder(node_id, digest, public=public)
        self._index.record_downloads(node_id, message.receiving, self._clock())

    async def _choose_source(self, asked: ForwardedSourceRequest) -> wire.BlobSourceReply:
        """From a leader that has just begun to lead, after it has heard who has the blob. Raises Unavailable where it leads no more."""
        question = asked.question
        while self._clock() < self._warmup_deadline and question.digest not in self._index:
            await asyncio.sleep(LEADER_POLL_INTERVAL)
            if not self._check_leadership():
                raise Unavailable("another manager leads now")
        choice = self._index.choose_source(
            asked.node_id,
            question.digest,
            self._clock(),
            proved=question.proved,
            public=question.public,
            avoid=question.avoid,
            upstream=question.upstream,
            joins=question.joins,
        )
        return self._build_reply(choice, asked.node_id, question)

    def _build_reply(self, choice: SourceChoice, asker: str, question: wire.BlobSourceRequest) -> wire.BlobSourceReply:
        if not choice.node:
            return wire.BlobSourceReply(id=question.id, upstream=choice.upstream)
        key = self.grant_key(choice.node)
        grant = grants.issue_grant(key, asker, question.digest, proved=question.proved, now=time.time())
        return wire.BlobSourceReply(
            id=question.id, node_id=choice.node, address=self._peer_address(choice.node), grant=grant
        )

    def grant_source(self, node_id: str, asker: str, digest: str) -> wire.BlobSourceReply:
        """The node as who the asker gets a blob from that somebody else knows it to hold. Without an address it is not there."""
        question = wire.BlobSourceRequest(id="", digest=bytes.fromhex(digest.removeprefix("sha256:")), proved=True)
        return self._build_reply(SourceChoice(node=node_id), asker, question)

    def _peer_address(self, node_id: str) -> str:
        node = self._store.view().get(Node, node_id)
        return node.description.peers if node is not None and node.status.state == "ready" else ""

    # -- for other managers

    async def _serve_reports(self, request: web.Request) -> web.Response:
        told = await _decode_body(request, ForwardedReports)
        if not self._check_leadership():
            return http.empty_response(MISDIRECTED_REQUEST)
        for node_id, message in told.messages:
            self._apply_report(node_id, message)
        return http.empty_response()

    async def _serve_source_request(self, request: web.Request) -> web.Response:
        asked = await _decode_body(request, ForwardedSourceRequest)
        if not self._check_leadership():
            return http.empty_response(MISDIRECTED_REQUEST)
        return web.Response(body=msgspec.msgpack.encode(await self._choose_source(asked)))

    async def _serve_holders(self, request: web.Request) -> web.Response:
        if not self._check_leadership():
            return http.empty_response(MISDIRECTED_REQUEST)
        try:
            digest = bytes.fromhex(request.query.get("digest", ""))
        except ValueError:
            raise InvalidArgument("the parameter digest is no hexadecimal number") from None
        return http.json_response(self._index.holders(digest))


async def _decode_body(request: web.Request, kind: type[T]) -> T:
    try:
        return msgspec.msgpack.decode(await http.read_large_body(request, MAX_MESSAGE_SIZE), type=kind)
    except msgspec.MsgspecError as error:
        raise InvalidArgument(f"invalid message: {error}") from None
