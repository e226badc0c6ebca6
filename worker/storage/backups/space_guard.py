"""Stops a backup or a restore before it takes the disk space that services need."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Protocol

from common.errors import NoSpace
from common.text.sizes import format_size
from worker.storage.replication.steps import reserved_disk_bytes
from worker.volumes.pool.space import free_bytes, measure_filesystem

_MIN_POLL_INTERVAL, _MAX_POLL_INTERVAL = 0.005, 0.05  # seconds
_MAX_WRITE_RATE = 4 << 30  # bytes per second
_BYTES_BETWEEN_CHECKS = 1 << 20


class SpaceGuard(Protocol):
    def check(self) -> int:
        """Return the bytes that may still be written. Raises NoSpace if the writer must stop."""


class BackupSpaceGuard:
    """Watches the file system of `directory`.

    If it `holds_data` of the backup, the whole reserve stays free. Clones and caches are small, so they may use half of what is
    left of the reserve: a node that is nearly full can still be backed up.
    """

    def __init__(self, directory: Path, *, holds_data: bool) -> None:
        self._directory = directory
        self._unchecked_bytes = 0
        disk = measure_filesystem(directory)
        self._min_free = reserved_disk_bytes(disk)
        if not holds_data:
            self._min_free = min(self._min_free, free_bytes(disk) // 2)

    def check(self) -> int:
        """Return the bytes that the backup may still write. Raises NoSpace if it must stop."""
        free = free_bytes(measure_filesystem(self._directory))
        if free < self._min_free:
            raise NoSpace(
                f"the backup was stopped to keep the last {format_size(free, 3)} on the disk of {self._directory} free for "
                "services: free some space, and keep backups on another disk"
            )
        return free - self._min_free

    def account_for(self, size: int) -> None:
        """Note that up to `size` bytes are about to be written. Raises NoSpace."""
        self._unchecked_bytes += size
        if self._unchecked_bytes >= _BYTES_BETWEEN_CHECKS:
            self._unchecked_bytes = 0
            self.check()


@contextmanager
def watch_free_space(guards: Sequence[SpaceGuard], interrupt: Callable[[], None]) -> Iterator[None]:
    """Poll the guards while the block runs. If one fails, call `interrupt`, and raise its error when the block ends."""
    loop = asyncio.get_running_loop()
    failure: Exception | None = None
    timer: asyncio.Handle

    def poll() -> None:
        nonlocal failure, timer
        try:
            spare = min((guard.check() for guard in guards), default=_MAX_WRITE_RATE)
        except (NoSpace, OSError) as error:
            failure = error
            interrupt()
        else:
            delay = min(max(spare / _MAX_WRITE_RATE, _MIN_POLL_INTERVAL), _MAX_POLL_INTERVAL)
            timer = loop.call_later(delay, poll)

    timer = loop.call_soon(poll)
    try:
        yield
    finally:
        timer.cancel()
    if failure is not None:
        raise failure
