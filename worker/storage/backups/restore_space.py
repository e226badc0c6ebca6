"""Keeps a restore from taking the disk space that running services need.

The size of a backup is only an estimate, because it counts the holes of sparse files. It therefore leads to a warning, and the
guard decides.
"""

from __future__ import annotations

import os
from pathlib import Path

from common.errors import NoSpace
from common.text.sizes import format_size
from worker.host import host
from worker.storage.replication.steps import reserved_disk_bytes
from worker.volumes.pool.layout import find_enclosing_pool_file
from worker.volumes.pool.space import free_bytes, measure_filesystem

_MAX_MARGIN = 128 << 20  # bytes that restic may write between two checks
_MIN_FREE_SHARE = 16  # a restore that may use the reserve leaves this fraction of it


class RestoreSpaceGuard:
    """Watches the file system of `directory`, to which a restore writes. `size` is the estimate in bytes, if known."""

    def __init__(self, directory: Path, size: int | None, *, use_reserve: bool) -> None:
        self._directory = directory
        self._size = size
        self._use_reserve = use_reserve
        self._pool = find_enclosing_pool_file(directory)

        reserve = reserved_disk_bytes(measure_filesystem(directory))
        if use_reserve:
            self._min_free = reserve // _MIN_FREE_SHARE
        else:
            self._min_free = reserve + min(reserve // 2, _MAX_MARGIN)

    def can_preallocate(self) -> bool:
        """Return whether all files fit immediately, before a pool has grown. Raises NoSpace."""
        return self._size is not None and self._size <= self.check()

    def describe_shortage(self, subject: str) -> str:
        """Return a warning that `subject` may not fit, or ""."""
        spare = self._measure_spare_bytes()
        if self._size is None or self._size <= spare:
            return ""

        limit = "the disk is full" if self._use_reserve else "it reaches the space that is reserved for applications"
        return (
            f"{subject} may not fit: it needs up to {format_size(self._size, 3)}, but {self._describe_disk()} can spare "
            f"{format_size(max(spare, 0), 3)}. The restore stops and removes its partial data before {limit}"
        )

    def check(self) -> int:
        """Return the bytes that the restore may still write. Raises NoSpace if it must stop."""
        spare = self._measure_spare_bytes()
        if self._pool:  # a fast restore can outrun the pool's growth
            spare = min(spare, free_bytes(os.statvfs(self._pool.mount_point)) - self._min_free)
        if spare < 0:
            raise self.build_error()
        return spare

    def build_error(self) -> NoSpace:
        problem = f"not enough disk space for the restore on {self._describe_disk()}"
        if self._use_reserve:
            return NoSpace(f"{problem}: free some space, or restore on another node")
        return NoSpace(
            f"{problem}: it was stopped to keep the last {format_size(self._min_free, 3)} free for applications. "
            "Free some space, or pass --use-reserve"
        )

    def _measure_spare_bytes(self) -> int:
        return free_bytes(measure_filesystem(self._directory)) - self._min_free

    def _describe_disk(self) -> str:
        directory = self._directory.resolve()
        mount_point = next(path for path in (directory, *directory.parents) if path.is_mount())
        return f"the disk at {mount_point} of node {host.hostname()}"
