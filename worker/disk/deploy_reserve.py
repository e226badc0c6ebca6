"""Holds a little disk space in a file, so that the daemon can start on a full disk, and a deploy can create and start its containers.

Each step releases only a part, just before it writes, because whatever fills the disk takes the rest.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

from common.disk_settings import DiskAmount
from worker.disk.pressure import is_disk_full
from worker.volumes.pool.space import free_bytes

RESERVE_FILE = "deploy-reserve"
PART_SIZE = 1 << 20  # bytes
MAX_RESERVE_SIZE = 16 * PART_SIZE


class DeployReserve:
    """Holds at most `min_free`. All methods block, and ignore errors: without a reserve, only a deploy on a full disk fails."""

    def __init__(self, root: Path, min_free: DiskAmount) -> None:
        self._min_free = min_free
        self._root = root
        self._path = root / RESERVE_FILE

    def refill(self) -> None:
        with suppress(OSError):
            disk = os.statvfs(self._root)
            size = min(MAX_RESERVE_SIZE, self._min_free.resolve(disk.f_blocks * disk.f_frsize))
            if not size or free_bytes(disk) < 2 * size:
                return
            fd = os.open(self._path, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o600)
            try:
                os.posix_fallocate(fd, 0, size)
            finally:
                os.close(fd)

    def release_part_if_full(self) -> None:
        with suppress(OSError):
            if is_disk_full(os.statvfs(self._root)):
                os.truncate(self._path, max(self._path.stat().st_size - PART_SIZE, 0))
