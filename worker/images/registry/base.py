"""Defines the registry's interfaces to the managers and to the blobs on other nodes."""

from __future__ import annotations

from contextlib import AbstractAsyncContextManager
from pathlib import Path
from typing import Protocol

import msgspec

from common.protocol.wire import BlobSourceReply
from worker.images.p2p.partial_blob import BlobStream, PartialBlob
from worker.images.p2p.source import BlobRequest, BlobUpstream
from worker.images.pins import GcPinSet


class RegistryManagerClient(Protocol):
    @property
    def node_id(self) -> str: ...

    async def call(self, path: str, body: msgspec.Struct) -> bytes:
        """Send a request to any manager and return its JSON response. Raises the manager's error, or Unavailable."""


class PeerBlobs(Protocol):
    """Provides access to the blobs on other nodes. Implemented in worker/images/p2p."""

    async def ensure_blob(
        self, pins: GcPinSet, request: BlobRequest, size: int | None = None, upstream: BlobUpstream | None = None
    ) -> Path:
        """Fetch a blob from peers or `upstream` into the store, verified, synced and pinned in `pins`.

        Raises NotFound if no source has it.
        """

    def open(self, source: BlobSourceReply, digest: str, offset: int) -> AbstractAsyncContextManager[BlobStream]:
        """Stream a blob from one node, starting at `offset`."""

    async def wait_for_download(self, digest: str) -> None:
        """Wait until no download of the blob is running on this node."""

    def active_download(self, digest: str) -> PartialBlob | None:
        """Return the blob's running download, which can be read as it grows, or None."""

    def announce_blobs(self) -> None:
        """Report that this node has new blobs."""
