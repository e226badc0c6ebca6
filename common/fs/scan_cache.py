"""Remembers what a scan computed from each file's content, so that the next scan reads only the files that changed.

As in Git's index, a file is unchanged if its path, inode, mode, size, mtime and ctime are. A cache that is missing, damaged or not
writable only costs time.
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
from operator import attrgetter
from typing import Generic, TypeVar

from common.fs.local_files import is_mtime_reliable

T = TypeVar("T")
MAX_CACHE_FILES = 64
# A scan below both limits is fast without a cache.
MIN_FILES = 200
MIN_BYTES = 4 << 20
_CHECKSUM_SIZE = 4
_FORMAT = 1
_CANONICAL_MARSHAL_VERSION = 2  # later versions can encode equal values differently
_Stamp = tuple[int, ...]
_StoredDirectory = tuple[bytes, bytes]  # the marshaled names and stamps of its files, and their marshaled results
_get_stamp = attrgetter("st_size", "st_mtime_ns", "st_ctime_ns", "st_ino", "st_mode")


class ScanCache(Generic[T]):
    """Caches the results of `compute(path, status)`, which must consist of plain tuples, strings, bytes and numbers.

    `name` identifies the scan and the format of its results. With an empty `directory`, nothing is stored.
    """

    def __init__(self, directory: str, name: str, compute: Callable[[str, os.stat_result], T]) -> None:
        self._directory = directory
        self._path = os.path.join(directory, hashlib.sha256(ascii((_FORMAT, name)).encode()).hexdigest()[:32])
        self._compute = compute
        self._started_at = time.time_ns()
        self._stored = self._load() if directory else {}
        self._unchanged: dict[str, _StoredDirectory] = {}
        self._previous: dict[str, dict[tuple[str, _Stamp], T]] = {}
        self._current: dict[str, dict[tuple[str, _Stamp], T]] = {}
        self._has_new_results = False

    def get_all(self, parent: str, names: list[str], statuses: list[os.stat_result]) -> list[T]:
        """Return the results for all files of the directory `parent`. One comparison suffices if none has changed."""
        stored_files, stored_results = self._stored.get(parent, (b"", b""))
        if stored_files != _encode_files(names, [*map(_get_stamp, statuses)]):
            paths = (os.path.join(parent, name) for name in names)
            return [*map(self.get, paths, statuses)]
        self._unchanged[parent] = self._stored[parent]
        results: list[T] = marshal.loads(stored_results)
        return results

    def get(self, path: str, status: os.stat_result) -> T:
        parent, _, name = path.rpartition(os.sep)
        if parent not in self._previous:
            self._previous[parent] = self._decode_directory(parent)
            self._current[parent] = {}

        key = (name, _get_stamp(status))
        result = self._previous[parent].pop(key, None)
        if result is None:
            result = self._compute(path, status)
            # On Windows, ctime is the creation time.
            changed_at = status.st_mtime_ns if sys.platform == "win32" else status.st_ctime_ns
            if not is_mtime_reliable(changed_at, self._started_at):
                return result
            self._has_new_results = True
        self._current[parent][key] = result
        return result

    def save(self) -> None:
        if not (self._directory and self._has_new_results):
            return
        sizes = [stamp[0] for results in self._current.values() for _, stamp in results]
        if not self._stored and len(sizes) < MIN_FILES and sum(sizes) < MIN_BYTES:
            return

        directories = dict(self._unchanged)
        for parent, results in self._current.items():
            files = _encode_files([name for name, _ in results], [stamp for _, stamp in results])
            directories[parent] = (files, marshal.dumps([*results.values()]))
        data = marshal.dumps(directories)
        with suppress(OSError):
            os.makedirs(self._directory, mode=0o700, exist_ok=True)
            with open(self._path, "wb") as file:  # the checksum reveals an interrupted or concurrent write
                file.write(_checksum(data) + data)
            self._remove_oldest_caches()

    def _decode_directory(self, parent: str) -> dict[tuple[str, _Stamp], T]:
        if parent not in self._stored:
            return {}
        files, results = self._stored[parent]
        names, stamps = marshal.loads(files)
        keys = zip(names, stamps, strict=True)
        return dict(zip(keys, marshal.loads(results), strict=True))

    def _load(self) -> dict[str, _StoredDirectory]:
        with suppress(OSError, ValueError, EOFError), open(self._path, "rb", buffering=0) as file:
            checksum = file.read(_CHECKSUM_SIZE)
            data = file.read()
            if checksum == _checksum(data):
                directories: dict[str, _StoredDirectory] = marshal.loads(data)
                return directories
        return {}

    def _remove_oldest_caches(self) -> None:
        paths = [os.path.join(self._directory, name) for name in os.listdir(self._directory)]
        for path in sorted(paths, key=os.path.getmtime)[:-MAX_CACHE_FILES]:
            os.unlink(path)


def user_scan_cache_directory() -> str:
    """Return the directory of the current user's caches, or "" if the user has no home directory."""
    base = os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")
    return os.path.join(base, "shoal", "scans") if os.path.isabs(base) else ""


def _encode_files(names: list[str], stamps: list[_Stamp]) -> bytes:
    return marshal.dumps((names, stamps), _CANONICAL_MARSHAL_VERSION)


def _checksum(data: bytes) -> bytes:
    return zlib.crc32(data).to_bytes(_CHECKSUM_SIZE, "big")
