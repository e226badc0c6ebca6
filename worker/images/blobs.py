"""Stores configs, manifests and layer archives under their SHA-256 digests. Deletion is left to worker/images/garbage.py.

File metadata carries each blob's flags. A world-readable blob is public: an upstream registry served it without credentials. The
sticky bit marks a cached blob, which is kept while space permits even if nothing references it. The modification time is the time
of last use.
"""

from __future__ import annotations

import asyncio
import os
import stat
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from common.fs.durable import fsync_directory, write_file_atomically
from worker.host.locks import KeyedLocks
from worker.images.config import digest_of
from worker.images.layout import ImageStorageLayout, translate_disk_full
from worker.images.pins import GcPinSet

PUBLIC_MODE_BITS, CACHED_MODE_BIT = stat.S_IRGRP | stat.S_IROTH, stat.S_ISVTX


class BlobStore:
    def __init__(self, layout: ImageStorageLayout) -> None:
        self._layout = layout
        self._locks = KeyedLocks()

    def path(self, digest: str) -> Path:
        return self._layout.blob_path(digest)

    def __contains__(self, digest: str) -> bool:
        return self._layout.blob_path(digest).exists()

    def read(self, digest: str) -> bytes:
        return self._layout.blob_path(digest).read_bytes()

    async def put(self, pins: GcPinSet, data: bytes) -> str:
        """Store a small blob, pin it in `pins` and return its digest."""
        digest = digest_of(data)
        pins.add(digest)
        async with self._locks[digest]:
            if digest not in self:
                with translate_disk_full("the image"):
                    await asyncio.to_thread(write_file_atomically, self._layout.blob_path(digest), data)
        return digest

    async def move_in_file(self, pins: GcPinSet, file: Path, digest: str) -> Path:
        """Move an already verified file into the store and pin it in `pins`."""
        pins.add(digest)
        path = self._layout.blob_path(digest)
        with translate_disk_full("the image"):
            await asyncio.to_thread(_durable_rename, file, path)
        return path

    def mark_public(self, digests: Iterable[str]) -> None:
        """Mark these blobs as public, ignoring any that are not stored."""
        for digest in digests:
            self._set_mode_bits(digest, PUBLIC_MODE_BITS)

    def mark_cached(self, digest: str) -> None:
        """Keep the blob while space permits, even if nothing references it."""
        self._set_mode_bits(digest, CACHED_MODE_BIT)

    def unmark_cached(self, digest: str) -> None:
        path = self._layout.blob_path(digest)
        with suppress(FileNotFoundError):
            path.chmod(stat.S_IMODE(path.stat().st_mode) & ~CACHED_MODE_BIT)

    def touch(self, digest: str) -> None:
        with suppress(FileNotFoundError):
            os.utime(self._layout.blob_path(digest))

    def _set_mode_bits(self, digest: str, bits: int) -> None:
        path = self._layout.blob_path(digest)
        with suppress(FileNotFoundError):
            if (mode := stat.S_IMODE(path.stat().st_mode)) & bits != bits:
                path.chmod(mode | bits)

    def is_public(self, digest: str) -> bool:
        try:
            return bool(self._layout.blob_path(digest).stat().st_mode & stat.S_IROTH)
        except FileNotFoundError:
            return False


def _durable_rename(file: Path, path: Path) -> None:
    fd = os.open(file, os.O_RDONLY | os.O_CLOEXEC)
    try:
        os.fsync(fd)
    finally:
        os.close(fd)
    os.rename(file, path)
    fsync_directory(path.parent)
