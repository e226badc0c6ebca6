"""Hides the differences between Windows and POSIX file systems from the code that sends local files to a daemon."""

from __future__ import annotations

import os
import sys

_SECOND = 1_000_000_000
_TICK, _COARSE_TICK = _SECOND // 50, 2 * _SECOND  # twice the kernel's timestamp granularity; FAT's granularity


def to_posix_path(path: str) -> str:
    """Return a local path with forward slashes, which every platform accepts and which archives and containers require."""
    return path.replace(os.sep, "/")


def open_scanned_file(path: str, flags: int) -> int:
    """Open a file that a scan found, as the `opener` of `open`. A symlink that has replaced it since is not followed."""
    if sys.platform != "win32":
        flags |= os.O_NOFOLLOW | os.O_NONBLOCK  # opening a FIFO would block
    return os.open(path, flags)


def stat_children(path: str) -> dict[str, os.stat_result]:
    """Return the status of each entry of a directory, by name. Symlinks are not followed."""
    if sys.platform == "win32":
        with os.scandir(path) as entries:
            return {entry.name: entry.stat(follow_symlinks=False) for entry in entries}

    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)  # saves resolving the path again for each entry
    statuses = {}
    try:
        for name in os.listdir(descriptor):
            try:
                statuses[name] = os.lstat(name, dir_fd=descriptor)
            except FileNotFoundError:
                continue  # a running program has removed its temporary file
    except OSError as error:
        error.filename = path
        raise
    finally:
        os.close(descriptor)
    return statuses


def archive_permissions(mode: int) -> int:
    """Return a local file's mode for an archive. Windows has no executable bit, so there every file gets one, as in Docker."""
    if sys.platform == "win32":
        return mode & ~0o022 | 0o111
    return mode


def is_mtime_reliable(timestamp: int, now: int) -> bool:
    """Return whether `timestamp` is more than one file system clock tick before `now`, so that any later write changes it."""
    return timestamp < now - (_TICK if timestamp % _SECOND else _COARSE_TICK)
