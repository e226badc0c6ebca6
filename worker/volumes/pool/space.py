"""Decides how a pool file and the root file system share the free space of their disk. All sizes are in bytes.

Applications see only the space that the pool holds in advance as free, and some refuse writes once `df` shows 90%. The pool therefore
holds most of the free space, and shows 90% only when the root file system has nothing left to give. Showing the same space as free on
both sides would overcommit it, and a full root file system would then lose writes to volumes. The quota of quota.py hides the
ballast, but cannot raise the free space that XFS reports.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import NamedTuple

from worker.volumes.pool.layout import VolumePoolLayout, find_enclosing_pool_file

_HOST_RESERVE = 3 << 30  # with its cap, the level at which disk pressure ends by default
_HOST_RESERVE_CAP = 0.075  # of the disk
_MIN_HEADROOM = 2 << 30
_MIN_HEADROOM_CAP = 0.1  # of the disk
_HOST_SHARE = 0.25  # of the disk stays free on the root file system, but at most half of the free space
_WATERMARK_HEADROOM = 0.12  # of the disk; the pool gets this much before the root file system gets its share
_TOLERANCE = 0.01  # of the disk
_STEPS_PER_HEADROOM = 8
_MAX_IMAGE_SIZE = 15 << 40  # ext4's limit is 16 TiB
_INODE_SIZE = 512


class VolumePoolSpace(NamedTuple):
    """Holds the size and the free space of the root file system, the free space inside the pool, and the holes of its file."""

    host_size: int
    host_free: int
    pool_free: int = 0
    unallocated: int = _MAX_IMAGE_SIZE

    @property
    def host_spare(self) -> int:
        """The space that the root file system can give to the pool."""
        return max(self.host_free - self._host_reserve, 0)

    @property
    def pool_spare(self) -> int:
        """The space that the pool returns as the root file system fills."""
        return max(self.pool_free - self._min_headroom - 2 * self.step, 0)

    @property
    def _host_reserve(self) -> int:
        return min(_HOST_RESERVE, int(self.host_size * _HOST_RESERVE_CAP))

    @property
    def growth_limit(self) -> int:
        return min(self.host_spare, self.unallocated) // self.step * self.step

    @property
    def image_size(self) -> int:
        """The length of a pool file, including its holes."""
        return min(self.host_size, _MAX_IMAGE_SIZE) >> 20 << 20

    @property
    def headroom(self) -> int:
        """The free space that the pool should have."""
        free = self.pool_free + self.host_free
        host_share = min(int(self.host_size * _HOST_SHARE), free // 2)
        desired = max(free - host_share, int(self.host_size * _WATERMARK_HEADROOM))
        return max(min(desired, free - self._host_reserve), self._min_headroom)

    @property
    def step(self) -> int:
        """The unit in which space changes sides, a whole number of MiB."""
        return max(self._min_headroom // _STEPS_PER_HEADROOM >> 20, 1) << 20

    @property
    def _min_headroom(self) -> int:
        return min(_MIN_HEADROOM, int(self.host_size * _MIN_HEADROOM_CAP))

    def _tolerance(self, free: int) -> int:
        """Return how much a side with `free` bytes may lack before the pool is resized."""
        return min(int(self.host_size * _TOLERANCE), free // 8)

    def steps_to_grow(self) -> int:
        if self.headroom - self.pool_free < self._tolerance(self.pool_free):
            return 0
        return min(self.headroom - self.pool_free, self.growth_limit) // self.step

    def steps_to_return(self) -> int:
        if self.pool_free - self.headroom < max(self._tolerance(self.host_free), 2 * self.step):
            return 0
        return (self.pool_free - self.headroom) // self.step


def measure_pool_space(layout: VolumePoolLayout) -> VolumePoolSpace:
    """Measure both file systems. A pool that is not mounted has no free space."""
    host = os.statvfs(layout.root)
    pool_free = free_bytes(os.statvfs(layout.mount_point)) if layout.mount_point.is_mount() else 0
    unallocated = 0
    if layout.image.exists():
        image = layout.image.stat()
        unallocated = max(image.st_size - image.st_blocks * 512, 0)
    return VolumePoolSpace(host.f_blocks * host.f_frsize, free_bytes(host), pool_free, unallocated)


def measure_filesystem(path: Path) -> os.statvfs_result:
    """Return the result of statvfs(3). A pool file is described as it will be when it has grown as far as it can."""
    layout = find_enclosing_pool_file(path)
    if layout is None:
        return os.statvfs(path)

    disk = os.statvfs(layout.mount_point)  # a volume shows the quota instead
    growth = measure_pool_space(layout).growth_limit
    return _add_free_space(disk, growth, growth // _INODE_SIZE)


def measure_root_filesystem(root: Path) -> os.statvfs_result:
    """Return the result of statvfs(3) for `--root`. The space that a pool file returns on demand counts as free."""
    disk = os.statvfs(root)
    layout = VolumePoolLayout(root)
    if not layout.image.exists():
        return disk
    return _add_free_space(disk, measure_pool_space(layout).pool_spare, 0)


def _add_free_space(disk: os.statvfs_result, size: int, inodes: int) -> os.statvfs_result:
    blocks = size // disk.f_frsize
    block_counts = (disk.f_blocks, disk.f_bfree + blocks, disk.f_bavail + blocks)
    inode_counts = (disk.f_files + inodes, disk.f_ffree + inodes, disk.f_favail + inodes)
    return os.statvfs_result((disk.f_bsize, disk.f_frsize, *block_counts, *inode_counts, disk.f_flag, disk.f_namemax))


def free_bytes(disk: os.statvfs_result) -> int:
    return disk.f_bavail * disk.f_frsize
