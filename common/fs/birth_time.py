"""Reads when a file was created. Unlike its other times and its inode number, a copy does not get that back."""

from __future__ import annotations

import ctypes
import os
import struct
import sys
from pathlib import Path

# From statx(2), which Python does not wrap.
_AT_FDCWD = -100
_STATX_BTIME = 0x800
_STATX_SIZE = 256  # bytes
_MASK_AND_BIRTH_TIME = struct.Struct("=I76xqI")


def read_birth_time(path: Path) -> int | None:
    """Return nanoseconds since the epoch, or None if the file system does not record them. Blocking. Raises OSError."""
    status = os.stat(path)
    if sys.platform == "win32":
        return int(getattr(status, "st_birthtime_ns", status.st_ctime_ns))
    if born_at := getattr(status, "st_birthtime", None):  # macOS and the BSDs
        return int(born_at * 1e9)

    statx = getattr(ctypes.CDLL(None), "statx", None)
    result = ctypes.create_string_buffer(_STATX_SIZE)
    if statx is None or statx(_AT_FDCWD, os.fsencode(path), 0, _STATX_BTIME, result):
        return None
    mask, seconds, nanoseconds = _MASK_AND_BIRTH_TIME.unpack_from(result)
    return int(seconds * 10**9 + nanoseconds) if mask & _STATX_BTIME else None
