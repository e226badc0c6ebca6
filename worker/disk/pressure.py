"""Detects that the disk is nearly full, reports it to the managers, and frees space while it lasts."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import NamedTuple

import structlog
from msgspec.structs import replace

from common.aio.duties import attempt_duty
from common.aio.supervise import describe_failure
from common.aio.timeouts import sleep_aligned, wait_event
from common.disk_settings import MIN_FREE_INODES, DiskAmount
from common.errors import ShoalError
from common.model import NodeDescription
from common.model.duty import Duty
from worker.storage.replication.steps import reserved_disk_bytes
from worker.volumes.pool.layout import VolumePoolLayout
from worker.volumes.pool.space import free_bytes, measure_filesystem, measure_root_filesystem

POLL_INTERVAL = 2.0  # seconds
RELIEF_POLL_INTERVAL = 0.1  # seconds, while a task waits for space
RECLAIM_INTERVAL = 15.0  # seconds between attempts to free space
RECOVERY_FACTOR = 1.5  # pressure ends at this multiple of the minimum, so that the state does not flap
# Writes fail before the counts reach zero, because file systems keep a few blocks for metadata, and temporary files come and go.
FULL_DISK_BYTES = 4 << 20
FULL_DISK_INODES = 16

log = structlog.get_logger()

# Deletes data that can be spared. The argument is the number of free bytes at which it may stop.
SpaceReclaimer = Callable[[int], Awaitable[object]]


class DiskShortage(NamedTuple):
    """Describes a disk that is under pressure or full. `used` counts inodes if it `lacks_inodes`, and otherwise bytes."""

    lacks_inodes: bool
    used: int
    affects_containers: bool
    affects_volumes: bool


def has_disk_pressure(disk: os.statvfs_result, min_free: DiskAmount, *, had_pressure: bool) -> bool:
    """Return whether bytes or inodes are short. A minimum of zero bytes disables both checks."""
    factor, min_bytes = RECOVERY_FACTOR if had_pressure else 1, min_free.resolve(disk.f_blocks * disk.f_frsize)
    lacks_bytes = disk.f_bavail * disk.f_frsize < min_bytes * factor
    lacks_inodes = disk.f_favail < MIN_FREE_INODES.resolve(disk.f_files) * factor  # btrfs reports 0 of 0
    return min_bytes > 0 and (lacks_bytes or lacks_inodes)


def is_disk_full(disk: os.statvfs_result) -> bool:
    has_inode_limit = disk.f_files > 0
    return free_bytes(disk) < FULL_DISK_BYTES or (has_inode_limit and disk.f_favail < FULL_DISK_INODES)


def measure_bytes_above_reserve(root: Path) -> int:
    """Return how much fits under `root` without using the space that is reserved for applications. The result may be negative."""
    disk = measure_root_filesystem(root)
    return free_bytes(disk) - reserved_disk_bytes(disk)


def measure_spare_bytes(root: Path, min_free: DiskAmount) -> int:
    """Return how much optional data fits under `root` without bringing the disk close to pressure."""
    disk = measure_root_filesystem(root)
    if has_disk_pressure(disk, min_free, had_pressure=True):
        return 0
    reserve = min_free.resolve(disk.f_blocks * disk.f_frsize) * RECOVERY_FACTOR
    return int(disk.f_bavail * disk.f_frsize - reserve)


def measure_missing_bytes(root: Path, min_free: DiskAmount) -> int:
    """Return how much must be freed under `root` to end the pressure. The result is zero if only inodes are short."""
    disk = measure_root_filesystem(root)
    target = min_free.resolve(disk.f_blocks * disk.f_frsize) * RECOVERY_FACTOR
    return max(0, int(target) - free_bytes(disk))


class DiskPressureMonitor:
    """Watches the file systems of `root` and its volumes. Under pressure, it calls the `reclaimers` in order until there is space.

    `changed` is set when a disk comes under pressure, fills up or recovers.
    `refill_reserve` blocks, and is called at the start and after each shortage.
    """

    def __init__(
        self,
        root: Path,
        min_free: DiskAmount,
        reclaimers: Sequence[SpaceReclaimer],
        refill_reserve: Callable[[], None] = lambda: None,
    ) -> None:
        self._root = root
        self._pool = VolumePoolLayout(root)
        self.can_reclaim = False  # whether deleting data under `root` relieves the pressure
        self.shortage: DiskShortage | None = None
        self.changed = asyncio.Event()
        self.is_full = False
        self._min_free = min_free
        self._reclaimers = reclaimers
        self._refill_reserve = refill_reserve
        self._pressure = asyncio.Event()
        self._got_worse = asyncio.Event()
        self._check_disk()

    @property
    def has_pressure(self) -> bool:
        return self._pressure.is_set()

    @property
    def is_short(self) -> bool:
        return self.shortage is not None

    def describe(self, node: NodeDescription) -> NodeDescription:
        return replace(node, disk_pressure=self.has_pressure, disk_full=self.is_full)

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(self._reclaim_under_pressure(), name="reclaim disk space")
            await asyncio.to_thread(self._refill_reserve)
            while True:
                was_short = self.is_short
                await sleep_aligned(POLL_INTERVAL)
                self._pool.require_working()
                self._check_disk()
                if was_short and not self.is_short:
                    await asyncio.to_thread(self._refill_reserve)

    async def wait_for_relief(self) -> None:
        """Wait until the root directory's disk is no longer under pressure."""
        self._check_disk()
        while self.can_reclaim:
            await asyncio.sleep(RELIEF_POLL_INTERVAL)
            self._check_disk()

    def _check_disk(self) -> os.statvfs_result:
        """Update the state, and return the status of the root directory's file system."""
        had_pressure = self.has_pressure
        was_full = self.is_full
        root_disk = disk = measure_root_filesystem(self._root)
        pool_disk = measure_filesystem(self._pool.mount_point) if self._pool.mount_point.is_mount() else None
        self.is_full = is_disk_full(root_disk) or (pool_disk is not None and is_disk_full(pool_disk))

        has_pressure = has_disk_pressure(disk, self._min_free, had_pressure=had_pressure)
        self.can_reclaim = has_pressure
        if not has_pressure and pool_disk is not None:
            disk = pool_disk
            has_pressure = has_disk_pressure(disk, self._min_free, had_pressure=had_pressure)
            self.can_reclaim = has_pressure and self._pool.image.exists()

        if has_pressure and not had_pressure:
            log.warning("disk pressure started", free_bytes=disk.f_bavail * disk.f_frsize, free_inodes=disk.f_favail)
            self._pressure.set()
        elif had_pressure and not has_pressure:
            log.info("disk pressure ended", free_bytes=disk.f_bavail * disk.f_frsize)
            self._pressure.clear()

        self.shortage = self._find_shortage(root_disk, pool_disk)
        if (has_pressure, self.is_full) != (had_pressure, was_full):
            self.changed.set()
        if has_pressure > had_pressure or self.is_full > was_full:
            self._got_worse.set()
        return root_disk

    def _find_shortage(self, root_disk: os.statvfs_result, pool_disk: os.statvfs_result | None) -> DiskShortage | None:
        has_volume_disk = pool_disk is not None and not self._pool.image.exists()
        for disk in filter(None, (root_disk, pool_disk)):
            if is_disk_full(disk) or has_disk_pressure(disk, self._min_free, had_pressure=self.has_pressure):
                is_root = disk is root_disk
                lacks_inodes = disk.f_favail * disk.f_blocks < disk.f_bavail * disk.f_files  # the smaller free share
                return DiskShortage(
                    lacks_inodes,
                    used=disk.f_files - disk.f_ffree
                    if lacks_inodes
                    else (disk.f_blocks - disk.f_bfree) * disk.f_frsize,
                    affects_containers=is_root or not has_volume_disk,
                    affects_volumes=not is_root or not has_volume_disk,
                )
        return None

    async def _reclaim_under_pressure(self) -> None:
        while await self._pressure.wait():
            self._got_worse.clear()
            for reclaim in self._reclaimers:
                disk = self._check_disk()
                if not self.can_reclaim:
                    break
                min_bytes = self._min_free.resolve(disk.f_blocks * disk.f_frsize)
                # If only inodes are short, each round still frees something.
                target = max(int(min_bytes * RECOVERY_FACTOR), disk.f_bavail * disk.f_frsize + min_bytes // 10)
                try:
                    async with attempt_duty(Duty.DISK_RECLAIM):
                        await reclaim(target)
                except (ShoalError, OSError) as error:
                    log.warning("failed to free disk space", error=describe_failure(error))
            await wait_event(RECLAIM_INTERVAL, self._got_worse)
