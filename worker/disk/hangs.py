"""Detects a disk that hangs for good, or that stays read-only, as ext4 does after an error.

Its node then stops sending heartbeats, so that its tasks and volumes move to other nodes. That also lets its lease expire, so fencing
needs no write to the disk. A full disk does not count, because freeing space repairs it without the loss that a failover causes.
"""

from __future__ import annotations

import asyncio
import errno
import math
import os
import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from common.aio.daemon_thread import run_in_daemon_thread
from common.aio.timeouts import sleep_aligned
from common.errors import Unavailable
from common.fs.durable import fsync_directory
from common.model import NodeDescription

MAX_DISK_STALL = 60.0  # seconds
PROBE_INTERVAL = 10.0  # seconds
MAX_READ_ONLY_PROBES = int(MAX_DISK_STALL / PROBE_INTERVAL)  # the next one is MAX_DISK_STALL after the first
READ_ONLY_ERRORS = (errno.EROFS, errno.EIO)  # some kernels shut ext4 down after an error instead of remounting it


def touch_durably(directory: Path) -> None:
    """Wait for one write to the directory's disk. Raises OSError."""
    os.utime(directory)
    fsync_directory(directory)


class DiskHangDetector:
    """Times a small write to each of `directories`, while `has_other_nodes` returns true. A sole node has nothing to fail over to."""

    def __init__(
        self,
        directories: Sequence[Path],
        has_other_nodes: Callable[[], bool],
        write: Callable[[Path], None] = touch_durably,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._directories = directories
        self._has_other_nodes = has_other_nodes
        self._write = write
        self._clock = clock
        self._pending = (Path(), math.inf)  # the directory and start time of the write in progress
        self._read_only_probes = dict.fromkeys(directories, 0)  # consecutive ones

    def require_working(self) -> None:
        """Raise Unavailable while a disk has hung or been read-only for MAX_DISK_STALL. Any thread may call this."""
        directory, started_at = self._pending
        if self._clock() - started_at > MAX_DISK_STALL:
            raise Unavailable(
                f"the disk that holds {directory} has not completed a write for {MAX_DISK_STALL:.0f} seconds: see `dmesg` "
                "for the cause. This node reconnects when the disk responds"
            )
        if read_only := self._find_read_only_directory(MAX_READ_ONLY_PROBES):
            raise Unavailable(
                f"the disk that holds {read_only} has been read-only for {MAX_DISK_STALL:.0f} seconds: see `dmesg` "
                "for the cause. This node reconnects when the disk is writable"
            )

    def describe(self, node: NodeDescription) -> NodeDescription:
        return replace(node, read_only_directory=self._find_read_only_directory(0))

    def _find_read_only_directory(self, tolerated_probes: int) -> str:
        failing = (directory for directory, probes in self._read_only_probes.items() if probes > tolerated_probes)
        return str(next(failing, ""))

    async def run(self) -> None:
        while True:
            await sleep_aligned(PROBE_INTERVAL)
            if self._has_other_nodes():
                await self.probe()
            else:
                self._read_only_probes = dict.fromkeys(self._directories, 0)

    async def probe(self) -> None:
        for directory in self._directories:
            # Not in the shared pool, where the write would wait behind long copies.
            await asyncio.wrap_future(run_in_daemon_thread(partial(self.probe_directory, directory), "disk probe"))

    def probe_directory(self, directory: Path) -> None:
        """Write to the directory, and record the outcome. This blocks while its disk hangs."""
        self._pending = (directory, self._clock())
        try:
            self._write(directory)
        except OSError as error:
            self._record_error(directory, error)
        else:
            self._read_only_probes[directory] = 0
        finally:
            self._pending = (directory, math.inf)

    def _record_error(self, directory: Path, error: OSError) -> None:
        """Count a disk that refuses writes. Any other error is a response, and other components report it."""
        if error.errno in READ_ONLY_ERRORS:
            self._read_only_probes[directory] += 1
        else:
            self._read_only_probes[directory] = 0
