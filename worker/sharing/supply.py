"""Where one blob comes from: a node that has or receives it, as the managers say, or the upstream; another one where that fails.

Whoever gives it, nothing is trusted: who asked for the blob compares its digest, and says when it was wrong.
"""

from __future__ import annotations

import time
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass
from typing import Protocol

import structlog

from common.errors import NotFound, ShoalError, Unavailable
from common.wire import BlobSourceReply
from worker.node.refusal import RegistryError
from worker.sharing.part import BlobStream
from worker.sharing.peers import PeerClient
from worker.sharing.questions import BlobLocator

MAX_DIGEST_MISMATCHES = 2  # times that a blob may turn out to be wrong; then it comes from the upstream alone
MAX_FAILED_PEERS = 8  # nodes that may fail one blob; then it comes from the upstream alone
QUARANTINE_DURATION = (
    3600.0  # seconds for which nothing is fetched from a node that gave wrong bytes for a blob that it has
)

log = structlog.get_logger()


class Upstream(Protocol):
    """A blob's registry."""

    def open(self, digest: str, offset: int) -> AbstractAsyncContextManager[BlobStream]: ...

    async def handle_failure(self, error: Exception, *, progressed: bool) -> None:
        """Return after a pause where trying again may help, else raise."""


@dataclass(frozen=True)
class BlobRequest:
    """A blob that is wanted. `proved`: the upstream itself has shown that it may be had; `public`: by anybody, so that it may be
    given to anybody. With `joins` others may get it from here while it arrives. `cached`: it stays while there is room for it, although
    no image names it."""

    digest: str
    proved: bool = False
    public: bool = False
    joins: bool = True
    cached: bool = False


class PeerQuarantine:
    """Nodes that gave wrong bytes."""

    def __init__(self) -> None:
        self._expiry_times: dict[str, float] = {}

    def add(self, node: str) -> None:
        self._expiry_times[node] = time.monotonic() + QUARANTINE_DURATION

    def nodes(self) -> list[str]:
        now = time.monotonic()
        self._expiry_times = {node: until for node, until in self._expiry_times.items() if until > now}
        return list(self._expiry_times)


class ClusterBlobSource:
    """A Supply (part.py) of one blob. Use it inside `peers.use()`."""

    def __init__(
        self,
        want: BlobRequest,
        line: BlobLocator,
        peers: PeerClient,
        quarantine: PeerQuarantine,
        upstream: Upstream | None = None,
    ) -> None:
        self._request = want
        self._locator = line
        self._peers = peers
        self._quarantine = quarantine
        self._upstream = upstream
        self._can_use_upstream = upstream is not None
        self._source: BlobSourceReply | None = None
        self._excluded_nodes: list[str] = []
        self._contributors: dict[str, bool] = {}  # nodes that gave bytes → whether they said to have all
        self._failure: Exception | None = None
        self._mismatch_count = 0

    @asynccontextmanager
    async def open(self, offset: int) -> AsyncIterator[BlobStream]:
        if self._source is None:
            self._source = await self._choose_source()
        if self._source.node_id:
            async with self._peers.open_blob(self._source, self._request.digest, offset) as (stream, whole):
                self._contributors[self._source.node_id] = whole
                yield stream
        else:
            assert self._upstream is not None
            async with self._upstream.open(self._request.digest, offset) as stream:
                yield stream._replace(upstream=True)

    async def handle_failure(self, error: Exception, *, progressed: bool) -> bool:
        source, self._source = self._source, None
        if source is None:
            raise error
        if source.node_id:
            log.info(
                "another node failed a blob",
                digest=self._request.digest,
                peer=source.node_id,
                error=_describe_error(error),
            )
            self._excluded_nodes.append(source.node_id)
            return False
        assert self._upstream is not None
        try:
            await self._upstream.handle_failure(error, progressed=progressed)
        except (RegistryError, ShoalError) as final:
            self._failure, self._can_use_upstream = final, False
            return True
        self._source = source
        return False

    def record_mismatch(self) -> bool:
        """The bytes were wrong. True where it makes sense to fetch them once more: not all came from the upstream.

        A node that said to have all of it is to blame; one that only passed on what it got may have been deceived itself.
        """
        guilty = [node for node, whole in self._contributors.items() if whole]
        for node in guilty:
            log.warning("a node gave wrong bytes for a blob", digest=self._request.digest, peer=node)
            self._quarantine.add(node)
        self._mismatch_count += 1
        suspects = bool(self._contributors)
        self._excluded_nodes += self._contributors
        self._contributors.clear()
        self._source = None
        return suspects

    async def _choose_source(self) -> BlobSourceReply:
        source = await self._query_managers()
        if source.node_id or (source.upstream and self._can_use_upstream):
            return source
        if self._failure is not None:
            raise self._failure
        raise NotFound(f"no other node can give the blob {self._request.digest}")

    async def _query_managers(self) -> BlobSourceReply:
        want = self._request
        if len(self._excluded_nodes) < MAX_FAILED_PEERS and self._mismatch_count < MAX_DIGEST_MISMATCHES:
            try:
                return await self._locator.find_source(
                    want.digest,
                    proved=want.proved,
                    public=want.public,
                    avoid={*self._excluded_nodes, *self._quarantine.nodes()},
                    upstream=self._can_use_upstream,
                    joins=want.joins,
                )
            except Unavailable:
                pass
        return BlobSourceReply(id="", upstream=self._can_use_upstream)


def _describe_error(error: Exception) -> str:
    return str(error) or type(error).__name__
