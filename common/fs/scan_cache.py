"""Remembers what a scan computed from each file's content, so that the next scan reads only the files that changed.

As in Git's index, a file is unchanged if its inode, size, mtime and ctime are. A cache that is missing, damaged or not writable only
costs time.
"""

from __future__ import annotations

import hashlib
import marshal
import os
import sys
import time
import zlib
from collections.abc import Callable
from contextlib import suppress
from typing import Generic, TypeVar

from common.fs.local_files import is_mtime_reliable

T = TypeVar("T")
MAX_CACHE_FILES = 64
# A scan below both limits is fast without a cache.
MIN_FILES = 200
MIN_BYTES = 4 << 20
_CHECKSUM_SIZE = 4
_Stamp = tuple[int, int, int, int | str]


class ScanCache(Generic[T]):
    """Caches the results of `compute(path, size)`, which must consist of plain tuples, strings, bytes and numbers.

    `name` identifies the scan and the format of its results. With an empty `directory`, nothing is stored.
    """

    def __init__(self, directory: str, name: str, compute: Callable[[str, int], T]) -> None:
        self._directory = directory
        self._path = os.path.join(directory, hashlib.sha256(ascii(name).encode()).hexdigest()[:32])
        self._compute = compute
        self._started_at = time.time_ns()
        self._previous: dict[_Stamp, T] = self._load() if directory else {}
        self._current: dict[_Stamp, T] = {}
        self._has_new_results = False

    def get(self, path: str, status: os.stat_result) -> T:
        # On Windows, a directory scan reports no inodes, and ctime is the creation time.
        stamp = (status.st_size, status.st_mtime_ns, status.st_ctime_ns, status.st_ino or path)
        result = self._previous.pop(stamp, None)  # frees the memory that the next stamp takes
        if result is None:
            result = self._current.get(stamp)  # a hard link
        if result is None:
            result = self._compute(path, status.st_size)
            changed_at = status.st_mtime_ns if sys.platform == "win32" else status.st_ctime_ns
            if not is_mtime_reliable(changed_at, self._started_at):
                return result
            self._has_new_results = True
        self._current[stamp] = result
        return result

    def save(self) -> None:
        if not (self._directory and self._has_new_results):
            return
        if len(self._current) < MIN_FILES and sum(stamp[0] for stamp in self._current) < MIN_BYTES:
            return
        data = marshal.dumps(self._current)
        with suppress(OSError):
            os.makedirs(self._directory, mode=0o700, exist_ok=True)
            with open(self._path, "wb") as file:  # the checksum reveals an interrupted or concurrent write
                file.write(_checksum(data) + data)
            self._remove_oldest_caches()

    def _load(self) -> dict[_Stamp, T]:
        with suppress(OSError, ValueError, EOFError), open(self._path, "rb") as file:
            checksum = file.read(_CHECKSUM_SIZE)
            data = file.read()
            if checksum == _checksum(data):
                results: dict[_Stamp, T] = marshal.loads(data)
                return results
        return {}

    def _remove_oldest_caches(self) -> None:
        paths = [os.path.join(self._directory, name) for name in os.listdir(self._directory)]
        for path in sorted(paths, key=os.path.getmtime)[:-MAX_CACHE_FILES]:
            os.unlink(path)


def user_scan_cache_directory() -> str:
    """Return the directory of the current user's caches, or "" if the user has no home directory."""
    base = os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")
    return os.path.join(base, "shoal", "scans") if os.path.isabs(base) else ""


def _checksum(data: bytes) -> bytes:
    return zlib.crc32(data).to_bytes(_CHECKSUM_SIZE, "big")
