"""Tracks this node's blob downloads. Each blob has at most one download, which can be read while in progress."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from worker.host.locks import KeyedLocks
from worker.images.layout import ImageStorageLayout
from worker.images.p2p.partial_blob import PartialBlob


class ActiveBlobDownloads:
    """Indexes running downloads by digest. A task must hold a digest's entry in `locks` to download it."""

    def __init__(self, layout: ImageStorageLayout) -> None:
        self._layout = layout
        self._downloads: dict[str, PartialBlob] = {}
        self.locks = KeyedLocks()

    def get(self, digest: str) -> PartialBlob | None:
        return self._downloads.get(digest)

    def partial_blobs(self) -> list[PartialBlob]:
        return list(self._downloads.values())

    @contextmanager
    def register(self, digest: str, size: int, *, public: bool) -> Iterator[PartialBlob]:
        """Register a download, readable by others until the block exits. The caller must hold the digest's lock."""
        blob = self._downloads[digest] = PartialBlob(
            self._layout.partial_blob_path(digest), digest, size, public=public
        )
        try:
            yield blob
        finally:
            del self._downloads[digest]
            blob.close()
