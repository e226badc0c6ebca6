"""Reads individual files from a directory that was fetched for a client. Symbolic links cannot escape it."""

from __future__ import annotations

import os
from pathlib import Path

from common.errors import NotFound, TooLarge
from worker.builder.buildkit.filesend import to_fsutil_stat
from worker.builder.buildkit.session_messages import Stat
from worker.runtime.syscalls import open_in_root

_MAX_READ_SIZE = 8 << 20  # bytes per response


def stat_file(directory: Path, path: str) -> Stat:
    fd = _open(directory, path, os.O_PATH)
    try:
        return to_fsutil_stat(os.fstat(fd), os.path.basename(path))
    finally:
        os.close(fd)


def read_file(directory: Path, path: str, offset: int, length: int) -> bytes:
    """Read a byte range, up to the end of the file if `length` is 0. Raises NotFound, TooLarge."""
    with open(_open(directory, path, os.O_RDONLY | os.O_NONBLOCK), "rb") as file:
        file.seek(offset)
        data = file.read(length if 0 < length <= _MAX_READ_SIZE else _MAX_READ_SIZE + 1)
    if len(data) > _MAX_READ_SIZE:
        raise TooLarge(f"{path} is larger than {_MAX_READ_SIZE} bytes")
    return data


def _open(directory: Path, path: str, flags: int) -> int:
    """Open a path within `directory`. Errors keep the text "no such file", which clients treat as nonfatal."""
    root = os.open(directory, os.O_PATH | os.O_DIRECTORY)
    try:
        return open_in_root(root, path.strip("/") or ".", flags)
    except OSError as error:
        raise NotFound(f"open {path}: {(error.strerror or '').lower()}") from None
    finally:
        os.close(root)
