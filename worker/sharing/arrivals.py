"""The blobs that arrive at this node now: one at a time of each, and all of them for others to follow."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from worker.images.layout import StorageLayout
from worker.node.locks import KeyedLocks
from worker.sharing.part import PartialBlob


class ActiveDownloads:
    """`locks`: who brings a blob holds its lock."""

    def __init__(self, layout: StorageLayout) -> None:
        self._layout = layout
        self._downloads: dict[str, PartialBlob] = {}
        self.locks = KeyedLocks()

    def get(self, digest: str) -> PartialBlob | None:
        return self._downloads.get(digest)

    def partial_blobs(self) -> list[PartialBlob]:
        return list(self._downloads.values())

    @contextmanager
    def register(self, digest: str, size: int, *, public: bool) -> Iterator[PartialBlob]:
        """The blob's part, which others may follow until the block ends. The caller holds its lock."""
        part = self._downloads[digest] = PartialBlob(self._layout.partial_blob(digest), digest, size, public=public)
        try:
            yield part
        finally:
            del self._downloads[digest]
            part.close()
