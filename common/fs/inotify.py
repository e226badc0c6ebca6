"""Wraps Linux inotify. The module can be imported on any platform."""

from __future__ import annotations

import ctypes
import os
import struct
import sys
from collections.abc import Iterator
from typing import Any

MODIFY, ATTRIBUTES, CLOSE_WRITE, MOVED_FROM, MOVED_TO, CREATE, DELETE = 0x2, 0x4, 0x8, 0x40, 0x80, 0x100, 0x200
ONLY_DIR, MASK_ADD = 0x1000000, 0x20000000
IGNORED = 0x8000  # sent when a watch is removed
OVERFLOW_WATCH = -1  # watch descriptor of the queue overflow event
_EVENT = struct.Struct("iIII")
_libc: Any = ctypes.CDLL(None, use_errno=True) if sys.platform == "linux" else None


def open_inotify() -> int:
    """Return a non-blocking inotify file descriptor. Raises OSError."""
    if _libc is None:
        raise OSError("inotify is not supported on this system")
    return _check_errno(_libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC))


def add_inotify_watch(descriptor: int, path: str | os.PathLike[str], mask: int) -> int:
    """Return the watch descriptor, which is the same for repeated watches of one directory. Raises OSError."""
    return _check_errno(_libc.inotify_add_watch(descriptor, os.fsencode(path), mask))


def remove_inotify_watch(descriptor: int, watch: int) -> None:
    _libc.inotify_rm_watch(descriptor, watch)


def read_inotify_events(descriptor: int) -> Iterator[tuple[int, int]]:
    """Yield the watch descriptor and mask of each pending event. Raises BlockingIOError if there are none."""
    data = os.read(descriptor, 64 * 1024)
    position = 0
    while position < len(data):
        watch, mask, _, length = _EVENT.unpack_from(data, position)
        position += _EVENT.size + length
        yield watch, mask


def _check_errno(result: int) -> int:
    if result < 0:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))
    return result
