"""Provides a private null device as stdin for container processes that have no input.

A container process must never get the host's /dev/null as a stream. crun before 1.24 chowns the streams to the process's user, who
could then make the device unusable for the whole host.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from pathlib import Path

import structlog

from common.host.user_namespace import is_in_user_namespace
from worker.runtime import selinux
from worker.runtime.syscalls import open_detached_tmpfs

HOST_DEVNULL = Path("/dev/null")
_NULL_DEVICE_NUMBER = os.makedev(1, 3)
_log = structlog.get_logger()


@contextmanager
def open_private_devnull(*, pipe: bool = False) -> Iterator[int]:
    """Yield a descriptor for a new null device or, with `pipe`, for a pipe at EOF. A user namespace cannot create devices."""
    fd = _open_eof_pipe() if pipe or is_in_user_namespace() else _open_null_device()
    try:
        yield fd
    finally:
        os.close(fd)


def _open_eof_pipe() -> int:
    reader, writer = os.pipe()
    os.close(writer)
    return reader


def _open_null_device() -> int:
    dir_fd = _tmpfs_root()
    os.mknod("null", stat.S_IFCHR, _NULL_DEVICE_NUMBER, dir_fd=dir_fd)
    try:
        fd = os.open("null", os.O_RDWR | os.O_CLOEXEC, dir_fd=dir_fd)
    finally:
        os.unlink("null", dir_fd=dir_fd)
    os.fchmod(fd, 0o666)
    selinux.copy_selinux_label(HOST_DEVNULL, fd)
    return fd


@cache
def _tmpfs_root() -> int:
    return open_detached_tmpfs()


def restore_devnull_owner(device: Path = HOST_DEVNULL) -> None:
    """Give the host's /dev/null back to root. Earlier releases let container users take ownership of it."""
    if is_in_user_namespace():  # the device belongs to the machine, whose root has no ID here
        return
    info = device.stat()
    if info.st_rdev == _NULL_DEVICE_NUMBER and (info.st_uid, info.st_gid) != (0, 0):
        os.chown(device, 0, 0)
        device.chmod(0o666)
        _log.warning("restored root ownership of the null device", device=str(device), user=info.st_uid)
