"""Lists the blobs that this node has or is downloading, for reporting to the managers."""

from __future__ import annotations

import asyncio
import os
import stat

from common.protocol.wire import IncomingBlob
from worker.images.layout import ImageStorageLayout
from worker.images.p2p.downloads import ActiveBlobDownloads
from worker.images.p2p.provenance import BlobProvenance, scoped_digest

MAX_REPORTED_BLOBS = 2000  # the most recently used ones are reported


class LocalBlobInventory:
    def __init__(self, layout: ImageStorageLayout, downloads: ActiveBlobDownloads, provenance: BlobProvenance) -> None:
        self._blob_dir = layout.blobs
        self._downloads = downloads
        self._provenance = provenance

    async def public_flag_by_digest(self) -> dict[bytes, bool]:
        """Map the raw digest and the scoped digests of each stored blob to whether it is public."""
        return await asyncio.to_thread(self._scan_with_scopes, self._provenance.list_blobs())

    def _scan_with_scopes(self, repository_blobs: set[tuple[str, str]]) -> dict[bytes, bool]:
        flags = self._scan()
        for repository, digest in repository_blobs:
            is_public = flags.get(raw_digest(digest))
            if is_public is not None:
                flags[raw_digest(scoped_digest(repository, digest))] = is_public
        return flags

    def _scan(self) -> dict[bytes, bool]:
        blobs = list[tuple[float, str, bool]]()
        with os.scandir(self._blob_dir) as entries:
            for entry in entries:
                if len(entry.name) != 64:  # a temporary file
                    continue
                try:
                    status = entry.stat(follow_symlinks=False)
                except FileNotFoundError:
                    continue
                blobs.append((status.st_mtime, entry.name, bool(status.st_mode & stat.S_IROTH)))
        blobs.sort(reverse=True)
        return {bytes.fromhex(name): public for _, name, public in blobs[:MAX_REPORTED_BLOBS]}

    def downloading(self) -> list[IncomingBlob]:
        blobs = self._downloads.partial_blobs()
        return [
            IncomingBlob(raw_digest(scoped_digest(blob.scope, blob.digest)), blob.public, blob.from_upstream)
            for blob in blobs
        ]


def raw_digest(digest: str) -> bytes:
    return bytes.fromhex(digest.removeprefix("sha256:"))
