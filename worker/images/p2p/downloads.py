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
        self._interrupted_scopes: dict[str, str] = {}  # by digest
        self.locks = KeyedLocks()

    def get(self, digest: str) -> PartialBlob | None:
        return self._downloads.get(digest)

    def partial_blobs(self) -> list[PartialBlob]:
        return list(self._downloads.values())

    @contextmanager
    def register(self, digest: str, size: int, *, public: bool, scope: str = "") -> Iterator[PartialBlob]:
        """Register a download, readable by others until the block exits. The caller must hold the digest's lock.

        With a `scope`, it resumes only a download from the same repository.
        """
        path = self._layout.partial_blob_path(digest)
        interrupted_scope = self._interrupted_scopes.pop(digest, "")
        if scope and scope != interrupted_scope:
            path.unlink(missing_ok=True)

        blob = self._downloads[digest] = PartialBlob(path, digest, size, public=public, scope=scope)
        try:
            yield blob
        finally:
            del self._downloads[digest]
            blob.close()
            if scope and blob.bytes_done and path.exists():
                self._interrupted_scopes[digest] = scope
