"""What the registry needs of others: the managers' answers, and blobs that only other nodes have."""

from __future__ import annotations

from contextlib import AbstractAsyncContextManager
from pathlib import Path
from typing import Protocol

import msgspec

from common.wire import BlobSourceReply
from worker.images.pins import PinSet
from worker.sharing.part import BlobStream, PartialBlob
from worker.sharing.supply import BlobRequest, Upstream


class RegistryManagerClient(Protocol):
    @property
    def node_id(self) -> str: ...

    async def call(self, path: str, body: msgspec.Struct) -> bytes:
        """The answer of any manager, as JSON. Raises what it raised, and Unavailable."""


class PeerBlobs(Protocol):
    """Other nodes' blobs: worker/sharing."""

    async def ensure_blob(
        self, hold: PinSet, want: BlobRequest, size: int | None = None, upstream: Upstream | None = None
    ) -> Path:
        """Have the blob in the content store, verified and durable, pinned by `hold`, from nodes that have it or from `upstream`.

        Raises NotFound where none can give it.
        """

    def open(self, source: BlobSourceReply, digest: str, offset: int) -> AbstractAsyncContextManager[BlobStream]:
        """The blob from `offset` on, from one node."""

    async def wait_for_download(self, digest: str) -> None:
        """Return once nobody on this node fetches the blob."""

    def active_download(self, digest: str) -> PartialBlob | None:
        """The blob as it comes in now, if it does: to be followed."""

    def announce_blobs(self) -> None:
        """What this node has is more than it was."""
