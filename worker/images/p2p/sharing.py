"""Wires together this node's side of blob sharing: reports to the managers, and transfers to and from other nodes."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path

from common.aio.duties import attempt_duty
from common.aio.shielded_thread import run_in_thread_shielded
from common.errors import NotFound, ShoalError, Unavailable
from common.model.duty import Duty
from common.protocol.wire import BlobSourceReply
from worker.images.components import ImageStoreComponents
from worker.images.layers import DigestMismatch
from worker.images.p2p.client import open_blob, query_blob_progress
from worker.images.p2p.downloads import ActiveBlobDownloads
from worker.images.p2p.inventory import LocalBlobInventory
from worker.images.p2p.locator import BlobLocator
from worker.images.p2p.partial_blob import CONNECTION_ERRORS, BlobStream, PartialBlob
from worker.images.p2p.provenance import BlobProvenance
from worker.images.p2p.source import BlobRequest, BlobUpstream, ClusterBlobSource, PeerQuarantine
from worker.images.pins import GcPinSet
from worker.peers.client import PeerClient
from worker.peers.server import PeerServer

CACHE_TRIM_INTERVAL = 60.0  # seconds between checks of the cache size


class PeerBlobSharing:
    """Shares blobs with other nodes. Without `peers` and `server`, all blobs come from their upstream registry."""

    def __init__(
        self, components: ImageStoreComponents, peers: PeerClient | None = None, server: PeerServer | None = None
    ) -> None:
        self._components = components
        self._server = server
        self._quarantine = PeerQuarantine()
        self.downloads = ActiveBlobDownloads(components.layout)
        self.provenance = BlobProvenance(components.catalog)
        self.locator = BlobLocator(LocalBlobInventory(components.layout, self.downloads, self.provenance))
        self.peers = peers or PeerClient()

    @property
    def connected(self) -> bool:
        """Return whether this node serves peers and can query a manager for blob sources."""
        return bool(self._server and self._server.address) and self.locator.connected

    def blob_source(self, request: BlobRequest, upstream: BlobUpstream | None = None) -> ClusterBlobSource:
        """Return a source for the blob. Use it inside `peers.keep_open()`."""
        return ClusterBlobSource(request, self.locator, self.peers, self._quarantine, upstream)

    async def ensure_blob(
        self, pins: GcPinSet, request: BlobRequest, size: int | None = None, upstream: BlobUpstream | None = None
    ) -> Path:
        """Return the path of a verified blob, pinned in `pins`, fetching it if necessary.

        If `size` is None, it is requested from a node that has the complete blob. Raises NotFound if neither a node nor `upstream` has
        the blob.
        """
        pins.add(request.digest)
        path = self._components.blobs.path(request.digest)
        async with self.downloads.locks[request.digest], self.peers.keep_open():
            if request.digest not in self._components.blobs:
                await self._fetch(pins, request, size, upstream)
            elif request.scope:
                await self.verify_stored_blob(pins, request, size, upstream)
            elif upstream is None and not (request.authorized or self._components.blobs.is_public(request.digest)):
                raise NotFound(f"blob {request.digest} is private, and its registry has not authorized this request")
            if request.public:
                self._components.blobs.mark_public([request.digest])
        if request.cached:
            self._components.blobs.mark_cached(request.digest)
        self._components.blobs.touch(request.digest)
        self.locator.schedule_report()
        return path

    def may_reuse(self, request: BlobRequest) -> bool:
        """Return whether the request is allowed to use this node's copy of the blob."""
        if not request.scope:
            return True
        has_access = request.authorized or self._components.blobs.is_public(request.digest)
        return has_access and self.provenance.has_blob(request.scope, request.digest)

    async def verify_stored_blob(
        self, pins: GcPinSet, request: BlobRequest, size: int | None, upstream: BlobUpstream | None
    ) -> None:
        """Download a stored blob again, unless the request may reuse it. The caller must hold the digest's lock."""
        if self.may_reuse(request):
            return
        try:
            await self._fetch(pins, request, size, upstream)
        finally:
            self.locator.report_again(request.indexed_digest)

    async def refresh_public_flag(self, digest: str) -> None:
        """Mark a blob that this node fetched with credentials as public if another node needed none."""
        blobs = self._components.blobs
        if digest not in blobs or blobs.is_public(digest):
            return
        try:
            with suppress(NotFound, Unavailable):
                async with self.peers.keep_open():
                    await self._query_size(BlobRequest(digest))
                blobs.mark_public([digest])
        finally:
            self.locator.report_again(digest)  # the managers assume that a node lacks the blobs that it requests

    @asynccontextmanager
    async def open(self, source: BlobSourceReply, digest: str, offset: int) -> AsyncIterator[BlobStream]:
        """Stream a blob from a node that is known to hold it, starting at `offset`.

        Raises Unavailable if that node is downloading the blob. Its source may be this node, and each would wait for the other.
        """
        async with self.peers.keep_open(), open_blob(self.peers, source, digest, offset) as (stream, is_complete):
            if not is_complete:
                raise Unavailable(f"node {source.node_id} is still downloading blob {digest}: try again later")
            yield stream

    def active_download(self, digest: str) -> PartialBlob | None:
        return self.downloads.get(digest)

    async def wait_for_download(self, digest: str) -> None:
        async with self.downloads.locks[digest]:
            return

    async def discard_partial_download(self, digest: str) -> None:
        async with self.downloads.locks[digest]:
            path = self._components.layout.partial_blob_path(digest)
            await run_in_thread_shielded(partial(path.unlink, missing_ok=True))

    def announce_blobs(self) -> None:
        """Report new blobs to the managers without waiting for the next interval."""
        self.locator.schedule_report()

    async def _fetch(
        self, pins: GcPinSet, request: BlobRequest, size: int | None, upstream: BlobUpstream | None
    ) -> None:
        if size is None:
            size = await self._query_size(request)
        source = self.blob_source(request, upstream)
        with self.downloads.register(request.digest, size, public=request.public, scope=request.scope) as blob:
            while True:
                try:
                    await blob.fetch(source)
                    if await blob.matches_digest():
                        await self._store_download(pins, request, blob, source)
                        return
                    if not (source.should_retry_after_mismatch() or blob.resumed):
                        blob.path.unlink(missing_ok=True)
                        raise DigestMismatch(
                            f"blob verification failed for digest {request.digest}: the content does not match"
                        )
                    blob.discard_corrupt_data()
                except BaseException:
                    self.locator.report_abandoned_download(request.indexed_digest)
                    raise

    async def _store_download(
        self, pins: GcPinSet, request: BlobRequest, blob: PartialBlob, source: ClusterBlobSource
    ) -> None:
        if request.digest in self._components.blobs:
            await asyncio.to_thread(blob.path.unlink)  # the stored file carries the blob's flags
        else:
            await self._components.blobs.move_in_file(pins, blob.path, request.digest)

        is_from_upstream = not (source.has_used_peers or blob.resumed)
        if request.repository and (request.confined or is_from_upstream):
            self.provenance.record_download(request.repository, request.digest)

    async def _query_size(self, request: BlobRequest) -> int:
        for _ in range(3):
            source = await self.locator.find_source(
                request.indexed_digest, authorized=request.authorized, upstream=False, seed=False
            )
            if not source.node_id:
                break
            with suppress(ShoalError, *CONNECTION_ERRORS):
                return (await query_blob_progress(self.peers, source, request.digest, request.scope))[1]
        raise NotFound(f"blob {request.digest} is not available from any other node")

    async def trim_cache_periodically(self) -> None:
        while True:
            await asyncio.sleep(CACHE_TRIM_INTERVAL)
            async with attempt_duty(Duty.BLOB_CLEANUP):
                await self._components.garbage.collect_if_needed()
