"""Grows a pool file before it fills, and returns its unused space to the root file system.

XFS cannot shrink, and some kernels cannot replay its log after a power failure that follows online growth. The pool's file system is
therefore as large as the whole disk from the start. Ballast files, which nothing ever writes to, occupy the part that it must not use,
and only their blocks are holes in the pool file. The pool grows by allocating a ballast's blocks and then deleting it.

Every block that XFS can write to is thus allocated, so a full root file system never causes I/O errors in the pool.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Iterator
from itertools import islice
from pathlib import Path

import structlog

from common.aio.shielded_thread import run_in_thread_shielded
from common.ids import random_hex_id
from worker.runtime.fiemap import EXTENT_UNWRITTEN, FIEMAP_EXTENT, read_extent_map
from worker.runtime.syscalls import open_directory, punch_hole, syncfs
from worker.volumes.pool.layout import VolumePoolLayout
from worker.volumes.pool.projects import exclude_from_pool_usage
from worker.volumes.pool.space import measure_pool_space

POLL_INTERVAL = 0.5  # seconds

log = structlog.get_logger()


async def keep_pool_file_sized(layout: VolumePoolLayout) -> None:
    """Resize the pool file until canceled."""
    checked_mtime = None
    while True:
        layout.require_working()
        if layout.mount_point.is_mount():
            space = measure_pool_space(layout)
            mtime = layout.ballast_dir.stat().st_mtime_ns if layout.ballast_dir.exists() else 0
            if space.steps_to_grow() or space.steps_to_return() or mtime != checked_mtime:
                await run_in_thread_shielded(resize_pool_file, layout)
                checked_mtime = mtime
        await asyncio.sleep(POLL_INTERVAL)


def resize_pool_file(layout: VolumePoolLayout) -> None:
    """Bring the pool's free space to its headroom. It is safe to interrupt at any point. Raises OSError."""
    _replace_deleted_ballast(layout)
    space = measure_pool_space(layout)
    if steps := space.steps_to_grow():
        for ballast in [*islice(layout.ballast_dir.glob("*"), steps)]:
            _remove_ballast(layout.image, ballast)
        log.info("grew the volume pool", bytes=steps * space.step)
    elif steps := space.steps_to_return():
        add_ballast(layout.image, layout.ballast_dir, steps, space.step)
        log.info("returned unused space of the volume pool", bytes=steps * space.step)


def _replace_deleted_ballast(layout: VolumePoolLayout) -> None:
    """Cover the holes again after a user has deleted ballast, or has made a sparse copy of the pool file."""
    space = measure_pool_space(layout)
    uncovered = space.unallocated - sum(ballast.stat().st_size for ballast in layout.ballast_dir.glob("*"))
    if uncovered > 0:
        log.warning("restoring the ballast of the volume pool", bytes=uncovered)
        add_ballast(
            layout.image, layout.ballast_dir, min(uncovered, space.pool_free * 3 // 4) // space.step, space.step
        )
        allocate_outside_ballast(layout.image, layout.ballast_dir)


def add_ballast(image: Path, directory: Path, count: int, size: int) -> None:
    """Create `count` ballast files of `size` bytes. Their blocks are punched out only once no crash can reassign them."""
    if not directory.exists():
        directory.mkdir(mode=0o700)
        exclude_from_pool_usage(directory)
    ballasts = [directory / random_hex_id()[:16] for _ in range(count)]
    for ballast in ballasts:
        with ballast.open("xb") as file:
            os.posix_fallocate(file.fileno(), 0, size)
    with open_directory(directory) as directory_fd:
        syncfs(directory_fd)
        os.fsync(directory_fd)

    with image.open("r+b") as pool_file:
        for ballast in ballasts:
            for offset, length in _device_ranges(ballast):
                punch_hole(pool_file.fileno(), offset, length)
        os.fsync(pool_file.fileno())  # ext4 reports the space as free only after a commit


def allocate_outside_ballast(image: Path, directory: Path) -> None:
    holes = sorted(hole for ballast in directory.glob("*") for hole in _device_ranges(ballast))
    position = 0
    with image.open("r+b") as pool_file:
        for offset, length in [*holes, (image.stat().st_size, 0)]:
            if position < offset:
                os.posix_fallocate(pool_file.fileno(), position, offset - position)
            position = offset + length
        os.fsync(pool_file.fileno())


def _remove_ballast(image: Path, ballast: Path) -> None:
    with image.open("r+b") as pool_file:
        for offset, length in _device_ranges(ballast):
            os.posix_fallocate(pool_file.fileno(), offset, length)
        os.fsync(pool_file.fileno())
    os.truncate(ballast, 0)  # XFS frees the blocks of a deleted file only later
    ballast.unlink()


def _device_ranges(ballast: Path) -> Iterator[tuple[int, int]]:
    """Yield the offset in the pool file and the length of each extent. The ballast stays open, so they cannot pass to another file."""
    with ballast.open("rb") as file:
        extents = read_extent_map(file.fileno(), 0, os.fstat(file.fileno()).st_size)
        for _, address, length, flags in FIEMAP_EXTENT.iter_unpack(extents):
            if flags & EXTENT_UNWRITTEN:
                yield address, length
