"""Lists the blobs that this node has or is downloading, for reporting to the managers."""

from __future__ import annotations

import asyncio
import os
import stat

from common.protocol.wire import IncomingBlob
from worker.images.layout import ImageStorageLayout
from worker.images.p2p.downloads import ActiveBlobDownloads

MAX_REPORTED_BLOBS = 2000  # the most recently used ones are reported


class LocalBlobInventory:
    def __init__(self, layout: ImageStorageLayout, downloads: ActiveBlobDownloads) -> None:
        self._blob_dir = layout.blobs
        self._downloads = downloads

    async def public_flag_by_digest(self) -> dict[bytes, bool]:
        """Map the raw digest of each stored blob to whether it is public."""
        return await asyncio.to_thread(self._scan)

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
            IncomingBlob(bytes.fromhex(blob.digest.removeprefix("sha256:")), blob.public, blob.from_upstream)
            for blob in blobs
        ]
