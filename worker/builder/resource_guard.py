"""Cancels a build before it exhausts the node's disk or memory, which running tasks and the manager need."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import NamedTuple

from common.development import FREE_SPACE_HINT
from common.disk_settings import MIN_FREE_INODES, DiskAmount, parse_build_memory, parse_disk_amount
from common.errors import NoSpace, ShoalError, Unavailable
from common.settings import DaemonSettings
from common.text.sizes import format_binary_size
from worker.host import host
from worker.volumes.pool.space import measure_root_filesystem

POLL_INTERVAL = 0.05  # seconds; a fast disk writes about 100 MB in this time
MIN_FREE_MEMORY = DiskAmount(percentage=5, size=256 << 20)
RECLAIM_FACTOR = 2  # unused build cache is evicted below this multiple of min-free-disk
# A build that starts with less than a minimum may use a tenth of what is left, so that a cached or small build can still deploy a fix.
_KEPT_SHARE = 0.9
_DISK_REMEDY = f"free space on the node ({FREE_SPACE_HINT}), or make the build write less"


class ResourceLevels(NamedTuple):
    """Holds amounts of the resources that a build consumes. `disk` and `memory` are in bytes."""

    disk: int
    inodes: int
    memory: int


def measure_free_resources(root: Path) -> ResourceLevels:
    disk = measure_root_filesystem(root)
    memory = host.read_meminfo()
    return ResourceLevels(
        disk=disk.f_bavail * disk.f_frsize,
        inodes=disk.f_favail,
        memory=memory["MemAvailable"] + memory.get("SwapFree", 0),
    )


def minimum_free_resources(settings: DaemonSettings) -> ResourceLevels:
    """Return what builds must leave free. It is 0 for a check that the settings disable."""
    disk = os.statvfs(settings.root)
    min_bytes = parse_disk_amount("min-free-disk", settings.min_free_disk).resolve(disk.f_blocks * disk.f_frsize)
    limits_memory = parse_build_memory(settings.build_memory).resolve(host.memory_bytes()) > 0
    return ResourceLevels(
        disk=min_bytes,
        inodes=MIN_FREE_INODES.resolve(disk.f_files) if min_bytes else 0,
        memory=MIN_FREE_MEMORY.resolve(host.memory_bytes()) if limits_memory else 0,
    )


def find_resource_floor(minimum: ResourceLevels, initial: ResourceLevels) -> ResourceLevels:
    """Return what must stay free during a build or upload that starts with `initial`."""
    return ResourceLevels(*(min(least, int(free * _KEPT_SHARE)) for least, free in zip(minimum, initial, strict=True)))


@asynccontextmanager
async def guard_resources(
    minimum: ResourceLevels, measure: Callable[[], ResourceLevels], request_space: Callable[[int], None]
) -> AsyncIterator[None]:
    """Cancel the block when a resource falls below its minimum. Raises NoSpace or Unavailable once the block has cleaned up.

    `request_space(free_bytes)` is called once, when the disk approaches its minimum.
    """
    floor = find_resource_floor(minimum, measure())
    shortage: ShoalError | None = None

    async def watch(scope: asyncio.Timeout) -> None:
        nonlocal shortage
        reclaim_below = minimum.disk * RECLAIM_FACTOR
        while shortage is None:
            await asyncio.sleep(POLL_INTERVAL)
            free = measure()
            if free.disk < reclaim_below:
                request_space(reclaim_below + minimum.disk)
                reclaim_below = 0
            shortage = _find_shortage(free, floor, minimum)
        scope.reschedule(0)

    try:
        async with asyncio.timeout(None) as scope:
            watcher = asyncio.create_task(watch(scope), name="build resource guard")
            try:
                yield
            finally:
                watcher.cancel()
    except TimeoutError:
        if shortage is None:
            raise
        raise shortage from None


def _find_shortage(free: ResourceLevels, floor: ResourceLevels, minimum: ResourceLevels) -> ShoalError | None:
    node = f"build canceled: node {host.hostname()}"
    if free.disk < floor.disk:
        size = format_binary_size(minimum.disk)
        return NoSpace(f"{node} has less than {size} of free disk space (min-free-disk): {_DISK_REMEDY}")
    if free.inodes < floor.inodes:
        return NoSpace(f"{node} has fewer than {minimum.inodes} free inodes: {_DISK_REMEDY}")
    if free.memory < floor.memory:
        return Unavailable(
            f"{node} has less than {format_binary_size(minimum.memory)} of available memory: "
            "run fewer jobs in parallel, or build on a node with more memory"
        )
    return None
