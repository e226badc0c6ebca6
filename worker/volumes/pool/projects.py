"""Assigns new directories in a pool file to the XFS projects of quota.py. Other file systems are left alone."""

from __future__ import annotations

import fcntl
import struct
from contextlib import suppress
from pathlib import Path

from worker.runtime.syscalls import FS_IOC_FSGETXATTR, FS_IOC_FSSETXATTR, open_directory
from worker.volumes.pool.layout import find_enclosing_pool_file

DATA_PROJECT = 0
UNCOUNTED_PROJECT = 1

_FS_XFLAG_PROJINHERIT = 0x200
_FSXATTR = struct.Struct("=I8sI12s")  # flags, other fields, project, other fields


def report_pool_usage_in(directory: Path) -> None:
    """Make `df` show the quota's figures in a data directory and its future subdirectories."""
    _set_inherited_project(directory, DATA_PROJECT)


def exclude_from_pool_usage(directory: Path) -> None:
    """Hide a directory's future files from `df` in volumes. Nothing can be renamed or linked into it from outside afterward."""
    _set_inherited_project(directory, UNCOUNTED_PROJECT)


def has_inherited_project(directory: Path) -> bool:
    with open_directory(directory) as fd:
        flags, *_ = _read_attributes(fd)
    return bool(flags & _FS_XFLAG_PROJINHERIT)


def _set_inherited_project(directory: Path, project: int) -> None:
    if find_enclosing_pool_file(directory) is None:
        return
    with suppress(OSError), open_directory(directory) as fd:  # a failure affects only what `df` shows
        flags, before, _, after = _read_attributes(fd)
        if not flags & _FS_XFLAG_PROJINHERIT:
            attributes = _FSXATTR.pack(flags | _FS_XFLAG_PROJINHERIT, before, project, after)
            fcntl.ioctl(fd, FS_IOC_FSSETXATTR, attributes)


def _read_attributes(fd: int) -> tuple[int, bytes, int, bytes]:
    return _FSXATTR.unpack(fcntl.ioctl(fd, FS_IOC_FSGETXATTR, bytes(_FSXATTR.size)))
