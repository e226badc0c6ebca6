"""Hides a pool file's ballast from `df` in volumes, with an XFS project quota.

In a directory that passes its project on to new files, statfs(2) reports the project's usage and limit. Volumes stay in project 0,
whose limit XFS reports but never enforces, so the quota cannot fail a write, a rename or a hard link. The limit follows the project's
usage plus the pool's free space. Ballast and clones, which take no space of their own, are in another project.

The pool's top directory passes nothing on, so it always shows the figures of the whole file system.
"""

from __future__ import annotations

import asyncio
import os
import struct
from pathlib import Path

import structlog

from common.errors import ShoalError
from worker.runtime.syscalls import quotactl
from worker.volumes.pool import devices
from worker.volumes.pool.layout import VolumePoolLayout
from worker.volumes.pool.projects import DATA_PROJECT, UNCOUNTED_PROJECT, has_inherited_project
from worker.volumes.pool.space import free_bytes

POLL_INTERVAL = 1.0  # seconds
_TOLERANCE = 1 << 20  # bytes
_NO_LIMIT = 1 << 60  # bytes; with 0, a project would get the limit of project 0, and XFS would enforce it

# from linux/quota.h
_GET_PROJECT_QUOTA = 0x80000702
_SET_PROJECT_QUOTA = 0x80000802
_BLOCK_LIMITS_ARE_VALID = 1
_LIMIT_UNIT = 1024  # bytes
_QUOTA = struct.Struct("=8xQQ40xI4x")  # soft limit, used bytes, valid fields

log = structlog.get_logger()


def has_project_quota(layout: VolumePoolLayout) -> bool:
    try:
        _read_limit_and_usage(devices.find_mounted_device(layout.mount_point))
    except OSError:
        return False
    return True


def assign_projects(layout: VolumePoolLayout) -> None:
    """Assign the files that were copied into the pool, or that version 0.2.0 created. No container may be using the pool."""
    data_dirs = [*layout.mount_point.glob("*/_data"), *layout.mount_point.glob(".copies/*/data")]
    commands = {directory: ["-c", "chattr -D +P"] for directory in data_dirs}
    commands[layout.ballast_dir] = ["-c", f"chproj -R {UNCOUNTED_PROJECT}", "-c", "chattr +P"]

    for directory, command in commands.items():
        try:
            if not has_inherited_project(directory):  # xfs_io changes the top directory last
                log.info("assigning a directory of the volume pool to its quota", directory=str(directory))
                devices.run_tool("xfs_io", *command, directory)
        except (ShoalError, OSError) as error:
            log.warning("df in a volume may show too much usage", directory=str(directory), error=str(error))


async def keep_quota_current(layout: VolumePoolLayout) -> None:
    """Update the quota until canceled."""
    while True:
        layout.require_working()
        await asyncio.to_thread(update_quota, layout)
        await asyncio.sleep(POLL_INTERVAL)


def update_quota(layout: VolumePoolLayout) -> None:
    """Make volumes show the pool's free space. Raises OSError."""
    if not layout.mount_point.is_mount():
        return
    device = devices.find_mounted_device(layout.mount_point)
    limit, usage = _read_limit_and_usage(device)
    desired = usage + free_bytes(os.statvfs(layout.mount_point))
    if abs(desired - limit) >= _TOLERANCE:
        _set_limit(device, UNCOUNTED_PROJECT, _NO_LIMIT)
        _set_limit(device, DATA_PROJECT, desired)


def _read_limit_and_usage(device: Path) -> tuple[int, int]:
    response = quotactl(_GET_PROJECT_QUOTA, device, DATA_PROJECT, bytes(_QUOTA.size))
    limit, usage, _ = _QUOTA.unpack(response)
    return limit * _LIMIT_UNIT, usage


def _set_limit(device: Path, project: int, limit: int) -> None:
    request = _QUOTA.pack(limit // _LIMIT_UNIT, 0, _BLOCK_LIMITS_ARE_VALID)
    quotactl(_SET_PROJECT_QUOTA, device, project, request)
