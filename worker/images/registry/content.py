"""Stores the registry's blobs on this node by SHA-256 digest, and fetches missing ones from other nodes.

A blob is synced to disk before it is announced.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

from common.errors import NotFound, ShoalError, Unavailable
from worker.images.components import ImageStoreComponents
from worker.images.p2p.partial_blob import CONNECTION_ERRORS, SEND_CHUNK_SIZE, BlobStream, PartialBlob
from worker.images.p2p.source import BlobRequest, BlobUpstream
from worker.images.registry.base import PeerBlobs
from worker.images.registry.metadata import RegistryMetadataClient
from worker.images.retention import RetainedBlobs

MAX_RETRY_ROUNDS = 4  # each round tries every holder once
RETRY_DELAY = 0.3  # seconds between rounds
DOWNLOAD_POLL_INTERVAL = 0.01  # seconds between checks for the start of a download


class RegistryContentStore:
    def __init__(
        self,
        components: ImageStoreComponents,
        retained: RetainedBlobs,
        peers: PeerBlobs,
        metadata: RegistryMetadataClient,
    ) -> None:
        self._components = components
        self._retained = retained
        self.peers = peers
        self._metadata = metadata

    def __contains__(self, digest: str) -> bool:
        return digest in self._components.blobs

    async def move_in_file(self, file: Path, digest: str) -> None:
        """Move an already verified file into the store. Raises NoSpace."""
        await asyncio.to_thread(self._retained.add, digest)
        if digest not in self:
            with self._components.pins.pin_scope() as pins:
                await self._components.blobs.move_in_file(pins, file, digest)
        self.peers.announce_blobs()

    async def put(self, digest: str, data: bytes) -> None:
        """Store a manifest whose `data` matches `digest`. Raises NoSpace."""
        await asyncio.to_thread(self._retained.add, digest)
        with self._components.pins.pin_scope() as pins:
            await self._components.blobs.put(pins, data)
        self.peers.announce_blobs()

    async def read(self, digest: str, size: int, upstream: BlobUpstream | None = None) -> bytes:
        """Return a whole manifest. Raises Unavailable if no node that has it is reachable."""
        async with self.local_file(digest, size, upstream) as path:
            return await asyncio.to_thread(path.read_bytes)

    @asynccontextmanager
    async def stream_download(
        self, digest: str, size: int, upstream: BlobUpstream | None = None
    ) -> AsyncIterator[BlobDownloadReader]:
        """Start fetching a blob and yield a reader for it. Exiting early cancels the download."""
        download = asyncio.ensure_future(self._fetch(digest, size, upstream))
        try:
            yield BlobDownloadReader(digest, self.peers, download)
        finally:
            download.cancel()
            await asyncio.wait([download])

    async def _fetch(self, digest: str, size: int, upstream: BlobUpstream | None) -> Path:
        async with self.local_file(digest, size, upstream) as path:
            return path

    @asynccontextmanager
    async def local_file(self, digest: str, size: int, upstream: BlobUpstream | None = None) -> AsyncIterator[Path]:
        """Yield the blob's local file, fetching it if necessary and pinning it during the block. Raises Unavailable."""
        with self._components.pins.pin_scope() as pins:
            pins.add(digest)
            if digest not in self:
                try:
                    await self.peers.ensure_blob(
                        pins,
                        BlobRequest(digest, authorized=True, public=True, cached=True),
                        size,
                        upstream or self.replica_upstream(),
                    )
                except NotFound as error:
                    raise Unavailable(f"{error.message}: try again later") from None
            yield self._components.blobs.path(digest)

    async def is_held_elsewhere(self, digest: str) -> bool:
        """Return whether another recorded holder serves the last byte of a local blob. Raises Unavailable, OSError."""
        size = self._components.blobs.path(digest).stat().st_size
        for source in await self._metadata.find_sources(digest):
            with suppress(ShoalError, *CONNECTION_ERRORS):
                async with self.peers.open(source, digest, max(size - 1, 0)) as stream:
                    return bool([chunk async for chunk in stream.chunks])
        return False

    def replica_upstream(self) -> ReplicaBlobUpstream:
        return ReplicaBlobUpstream(self._metadata, self.peers)

    async def fetch_and_retain(self, digest: str, size: int) -> None:
        """Fetch the blob and protect it from garbage collection. Raises Unavailable."""
        async with self.local_file(digest, size):
            await asyncio.to_thread(self._retained.add, digest)


class ReplicaBlobUpstream:
    """Implements `BlobUpstream` by reading from the nodes that hold a replica of a registry blob.

    This is the last resort. The managers store replica locations durably, but keep the locations of the shared cache
    (worker/images/p2p) only in memory.
    """

    def __init__(self, metadata: RegistryMetadataClient, peers: PeerBlobs) -> None:
        self._metadata = metadata
        self._peers = peers
        self._failed_nodes: set[str] = set()
        self._current_node = ""
        self._rounds = 0

    @asynccontextmanager
    async def open(self, digest: str, offset: int) -> AsyncIterator[BlobStream]:
        sources = await self._metadata.find_sources(digest)
        source = next((source for source in sources if source.node_id not in self._failed_nodes), None)
        self._current_node = source.node_id if source is not None else ""
        if source is None:
            raise NotFound(f"no node with a replica of blob {digest} is reachable")
        async with self._peers.open(source, digest, offset) as stream:
            yield stream

    async def handle_failure(self, error: Exception, *, progressed: bool) -> None:
        if progressed:
            self._rounds = 0
        if self._current_node:
            self._failed_nodes.add(self._current_node)
            return
        self._rounds += 1
        if not self._failed_nodes or self._rounds >= MAX_RETRY_ROUNDS:
            raise error
        self._failed_nodes.clear()
        await asyncio.sleep(RETRY_DELAY)


class BlobDownloadReader:
    """Streams a blob to a client while it downloads. The final chunk is withheld until the digest has been verified.
    The download future completes when the blob is in the store.
    """

    def __init__(self, digest: str, peers: PeerBlobs, download: asyncio.Future[Path]) -> None:
        self._digest = digest
        self._peers = peers
        self._download = download

    async def read_range(self, span: range) -> AsyncGenerator[bytes, None]:
        """Yield the byte range `span`. Raises the download's error, or Unavailable if the received data was corrupt."""
        position, withheld = span.start, b""
        blob = await self._wait_for_partial_blob()
        if blob is not None:
            try:
                async for chunk in blob.read_from(position):
                    chunk = chunk[: span.stop - position]
                    position += len(chunk)
                    if withheld:
                        yield withheld
                    withheld = chunk
                    if position >= span.stop:
                        break
            except ConnectionAbortedError:
                raise Unavailable(
                    f"the download of blob {self._digest} was corrupt or interrupted: try again"
                ) from None
        path = await self._download
        if withheld:
            yield withheld
        if position < span.stop:
            async for data in _read_file_range(path, range(position, span.stop)):
                yield data

    async def _wait_for_partial_blob(self) -> PartialBlob | None:
        """Wait for the download to start and return it, or return None if it has already finished."""
        while not self._download.done():
            if (blob := self._peers.active_download(self._digest)) is not None:
                return blob
            await asyncio.wait([self._download], timeout=DOWNLOAD_POLL_INTERVAL)
        return None


async def _read_file_range(path: Path, span: range) -> AsyncGenerator[bytes, None]:
    with path.open("rb") as file:
        file.seek(span.start)
        remaining = len(span)
        while remaining:
            data = await asyncio.to_thread(file.read, min(SEND_CHUNK_SIZE, remaining))
            if not data:
                raise Unavailable(
                    f"blob {path.name} is truncated: it ends {remaining} bytes before the requested range does"
                )
            remaining -= len(data)
            yield data
