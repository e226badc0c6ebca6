"""Selects the source of a blob: a peer chosen by the managers or the upstream registry, switching to another on failure.

No source is trusted. The caller verifies the digest and reports a mismatch.
"""

from __future__ import annotations

import time
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass
from typing import Protocol

import structlog

from common.errors import NotFound, ShoalError, Unavailable
from common.protocol.wire import BlobSourceReply
from worker.host.registry_errors import RegistryError
from worker.images.p2p.client import open_blob
from worker.images.p2p.locator import BlobLocator
from worker.images.p2p.partial_blob import BlobStream
from worker.images.p2p.provenance import scoped_digest
from worker.peers.client import PeerClient

MAX_DIGEST_MISMATCHES = 2  # after this many, only the upstream is used
MAX_FAILED_PEERS = 8  # after this many, only the upstream is used
QUARANTINE_DURATION = 3600.0  # seconds to avoid a node that served a corrupt blob

log = structlog.get_logger()


class BlobUpstream(Protocol):
    """Supplies a blob from its registry."""

    def open(self, digest: str, offset: int) -> AbstractAsyncContextManager[BlobStream]: ...

    async def handle_failure(self, error: Exception, *, progressed: bool) -> None:
        """Sleep and return if the download should be retried; otherwise raise."""


@dataclass(frozen=True)
class BlobRequest:
    """Describes a blob to fetch.

    `authorized` means that the upstream registry allows this node to read the blob. `public` means that no authorization is needed.
    `seed` lets peers fetch the blob from this node during the download. `cached` keeps the blob while space permits, even if no image
    references it. `repository` is set for an outside registry. A `confined` request accepts only data that came from that repository.
    """

    digest: str
    authorized: bool = False
    public: bool = False
    seed: bool = True
    cached: bool = False
    repository: str = ""
    confined: bool = False

    @property
    def scope(self) -> str:
        return self.repository if self.confined else ""

    @property
    def indexed_digest(self) -> str:
        """Return the name under which the managers locate the blob."""
        return scoped_digest(self.scope, self.digest)


class PeerQuarantine:
    """Tracks the nodes that recently served corrupt blobs."""

    def __init__(self) -> None:
        self._expiry_times: dict[str, float] = {}

    def add(self, node: str) -> None:
        self._expiry_times[node] = time.monotonic() + QUARANTINE_DURATION

    def nodes(self) -> list[str]:
        now = time.monotonic()
        self._expiry_times = {node: until for node, until in self._expiry_times.items() if until > now}
        return list(self._expiry_times)


class ClusterBlobSource:
    """Implements `BlobSource` for one blob, using peers and the upstream. Use it inside `peers.keep_open()`."""

    def __init__(
        self,
        blob: BlobRequest,
        locator: BlobLocator,
        peers: PeerClient,
        quarantine: PeerQuarantine,
        upstream: BlobUpstream | None = None,
    ) -> None:
        self._request = blob
        self._locator = locator
        self._peers = peers
        self._quarantine = quarantine
        self._upstream = upstream
        self._can_use_upstream = upstream is not None
        self._source: BlobSourceReply | None = None
        self._excluded_nodes: list[str] = []
        self._contributors: dict[str, bool] = {}  # node that sent data → whether it claimed the complete blob
        self._failure: Exception | None = None
        self._mismatch_count = 0

    @property
    def has_used_peers(self) -> bool:
        return bool(self._contributors)

    @asynccontextmanager
    async def open(self, offset: int) -> AsyncIterator[BlobStream]:
        if self._source is None:
            self._source = await self._choose_source()
        if self._source.node_id:
            opened = open_blob(self._peers, self._source, self._request.digest, offset, self._request.scope)
            async with opened as (stream, complete):
                self._contributors[self._source.node_id] = complete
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
                "failed to fetch blob from peer",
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

    def should_retry_after_mismatch(self) -> bool:
        """Record a digest mismatch. Return True if a retry may help, because some data came from peers.

        Only nodes that claimed the complete blob are quarantined. A node that was relaying its own download may have received bad
        data itself.
        """
        corrupt = [node for node, complete in self._contributors.items() if complete]
        for node in corrupt:
            log.warning("peer served corrupt blob", digest=self._request.digest, peer=node)
            self._quarantine.add(node)
        self._mismatch_count += 1
        used_peers = self.has_used_peers
        self._excluded_nodes += self._contributors
        self._contributors.clear()
        self._source = None
        return used_peers

    async def _choose_source(self) -> BlobSourceReply:
        source = await self._query_managers()
        if source.node_id or (source.upstream and self._can_use_upstream):
            return source
        if self._failure is not None:
            raise self._failure
        raise NotFound(f"blob {self._request.digest} is not available from any other node")

    async def _query_managers(self) -> BlobSourceReply:
        request = self._request
        if len(self._excluded_nodes) < MAX_FAILED_PEERS and self._mismatch_count < MAX_DIGEST_MISMATCHES:
            try:
                return await self._locator.find_source(
                    request.indexed_digest,
                    authorized=request.authorized,
                    public=request.public,
                    avoid={*self._excluded_nodes, *self._quarantine.nodes()},
                    upstream=self._can_use_upstream,
                    seed=request.seed,
                )
            except Unavailable:
                pass
        return BlobSourceReply(id="", upstream=self._can_use_upstream)


def _describe_error(error: Exception) -> str:
    return str(error) or type(error).__name__
