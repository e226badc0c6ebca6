"""Grows a pool file before it fills, and returns its unused space to the root file system.

Every block that XFS can write to is allocated in the pool file. A full root file system therefore never causes I/O errors in the pool.

XFS cannot shrink. To return space, the daemon allocates a ballast file in the pool, which nothing ever writes to, and punches the
ballast's blocks out of the pool file. To grow again, it allocates those blocks before it deletes the ballast.
"""

from __future__ import annotations

import asyncio
import fcntl
import os
import struct
from collections.abc import Iterator
from pathlib import Path

import structlog

from common.aio.shielded_thread import run_in_thread_shielded
from common.fs.durable import fsync_directory
from common.ids import random_hex_id
from worker.runtime.fiemap import EXTENT_UNWRITTEN, FIEMAP_EXTENT, read_extent_map
from worker.runtime.syscalls import open_directory, punch_hole
from worker.volumes.pool import devices
from worker.volumes.pool.layout import VolumePoolLayout
from worker.volumes.pool.space import measure_pool_space

POLL_INTERVAL = 0.5  # seconds
_LOOP_SET_CAPACITY = 0x4C07
_XFS_IOC_FSGEOMETRY_V1 = 0x80705864
_XFS_IOC_FSGROWFSDATA = 0x4010586E
_XFS_GEOMETRY = struct.Struct("=I24xIQ72x")  # blocksize, imaxpct, datablocks
_XFS_GROWTH = struct.Struct("=QI4x")  # newblocks, imaxpct

log = structlog.get_logger()


async def keep_pool_file_sized(layout: VolumePoolLayout) -> None:
    """Resize the pool file until canceled."""
    while True:
        space = measure_pool_space(layout)
        if space.steps_to_grow() or space.steps_to_return():
            await run_in_thread_shielded(resize_pool_file, layout)
        await asyncio.sleep(POLL_INTERVAL)


def resize_pool_file(layout: VolumePoolLayout) -> None:
    """Bring the pool's free space to its headroom. It is safe to interrupt at any point. Raises OSError."""
    space = measure_pool_space(layout)
    if steps := space.steps_to_grow():
        _grow(layout, steps * space.step)
        log.info("grew the volume pool", bytes=steps * space.step)
    elif steps := space.steps_to_return():
        for _ in range(steps):
            _add_ballast(layout, space.step)
        log.info("returned unused space of the volume pool", bytes=steps * space.step)


def _grow(layout: VolumePoolLayout, size: int) -> None:
    for ballast in layout.ballast_dir.glob("*"):
        size -= ballast.stat().st_size
        _remove_ballast(layout, ballast)
        if size <= 0:
            return
    _extend_filesystem(layout, size)


def _extend_filesystem(layout: VolumePoolLayout, size: int) -> None:
    with open_directory(layout.mount_point) as pool_fd:
        geometry = fcntl.ioctl(pool_fd, _XFS_IOC_FSGEOMETRY_V1, bytes(_XFS_GEOMETRY.size))
        block_size, inode_percentage, blocks = _XFS_GEOMETRY.unpack(geometry)

        devices.allocate_range(layout.image, blocks * block_size, size)
        with devices.find_mounted_device(layout.mount_point).open("rb") as loop_device:
            fcntl.ioctl(loop_device, _LOOP_SET_CAPACITY)
        fcntl.ioctl(pool_fd, _XFS_IOC_FSGROWFSDATA, _XFS_GROWTH.pack(blocks + size // block_size, inode_percentage))


def _add_ballast(layout: VolumePoolLayout, size: int) -> None:
    layout.ballast_dir.mkdir(mode=0o700, exist_ok=True)
    ballast = layout.ballast_dir / random_hex_id()[:16]
    # While the file is open, its blocks cannot pass to another file, even if it is deleted.
    with ballast.open("xb") as file, layout.image.open("r+b") as image:
        os.posix_fallocate(file.fileno(), 0, size)
        os.fsync(file.fileno())
        fsync_directory(layout.ballast_dir)
        for offset, length in _device_ranges(file.fileno()):
            punch_hole(image.fileno(), offset, length)
        os.fsync(image.fileno())  # ext4 reports the space as free only after a commit


def _remove_ballast(layout: VolumePoolLayout, ballast: Path) -> None:
    with ballast.open("r+b") as file, layout.image.open("r+b") as image:
        for offset, length in _device_ranges(file.fileno()):
            os.posix_fallocate(image.fileno(), offset, length)
        os.fsync(image.fileno())
        file.truncate(0)  # XFS frees the blocks of a deleted file only later
    ballast.unlink()


def _device_ranges(ballast_fd: int) -> Iterator[tuple[int, int]]:
    """Yield the offset in the pool file and the length of each of the ballast's extents."""
    extents = read_extent_map(ballast_fd, 0, os.fstat(ballast_fd).st_size)
    for _, address, length, flags in FIEMAP_EXTENT.iter_unpack(extents):
        if flags & EXTENT_UNWRITTEN:
            yield address, length
