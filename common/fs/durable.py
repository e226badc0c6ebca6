"""Writes files that survive a crash, either by write, fsync and rename, or by appending if the reader can detect a torn tail."""

from __future__ import annotations

import errno
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from common.errors import NoSpace


def write_file_atomically(path: Path, data: bytes, *, mode: int = 0o600, durable: bool = True) -> None:
    """Replace `path` atomically, so that readers see either the old or the new content.

    With `durable`, the data and the directory entry are on disk on return. Otherwise, a power failure may restore the old
    content. The CLI calls this on macOS and Windows too.
    """
    temporary = path.with_name(f".{path.name}.new")
    fd = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | getattr(os, "O_BINARY", 0), mode)
    try:
        write_all(fd, data)
        if durable:
            getattr(os, "fdatasync", os.fsync)(fd)
    finally:
        os.close(fd)
    os.replace(temporary, path)
    if durable and sys.platform != "win32":
        fsync_directory(path.parent)


def write_in_place(path: Path, data: bytes, mode: int) -> None:
    """Overwrite a file that is bind-mounted or has no readers yet. The write is neither atomic nor durable."""
    fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, mode)
    try:
        os.fchmod(fd, mode)
        write_all(fd, data)
    finally:
        os.close(fd)


def append_file(path: Path, data: bytes) -> None:
    """Append `data` and sync it. A crash or a full disk may leave a partial write."""
    fd = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CLOEXEC)
    try:
        write_all(fd, data)
        os.fdatasync(fd)
    finally:
        os.close(fd)


def ensure_private_dir(path: Path) -> None:
    """Create the directory if needed and restrict it to its owner, even if it already existed."""
    path.mkdir(parents=True, exist_ok=True, mode=0o700)
    path.chmod(0o700)


def fsync_directory(path: Path) -> None:
    """Make renames and new entries in a directory durable."""
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(fd)
    finally:
        os.close(fd)


def write_all(fd: int, data: bytes) -> None:
    view = memoryview(data)
    while view:
        view = view[os.write(fd, view) :]


@contextmanager
def translate_disk_full(directory: Path) -> Iterator[None]:
    """Convert a full disk or an exceeded quota to NoSpace."""
    try:
        yield
    except OSError as error:
        if error.errno not in (errno.ENOSPC, errno.EDQUOT):
            raise
        raise NoSpace(f"no space left on the disk that holds {directory}: free some space and try again") from error
