"""Captures a frozen volume with reflinks, so that its containers can resume before the changed files are read."""

from __future__ import annotations

import errno
import fcntl
import os
import stat
from collections.abc import Callable, Iterator
from pathlib import Path

from common.errors import ShoalError
from worker.storage.replication.manifest import ManifestEntry, ManifestReader
from worker.storage.replication.walk import READ_FLAGS, WalkEntry, build_manifest_entry, walk_tree

_FICLONE = 0x40049409


class ReflinkSnapshot:
    """Provides a point-in-time view of the directory descriptor `top`, which must not change until the constructor returns.

    Files that changed since the manifest `known` are cloned into `place`. Each clone is unlinked when it is opened.
    """

    def __init__(self, top: int, known: Path, place: Path) -> None:
        self._clone_directory = place
        self._walk_entries: list[WalkEntry | bytes] = []  # only the path, for unchanged entries
        self._entries: dict[bytes, tuple[ManifestEntry, int]] = {}  # entry and clone number, by path
        listing, cloned = ManifestReader(known), set[int]()
        for found in walk_tree(top, lambda: None):
            _, before = listing.advance_to(found.path)
            status = found.status
            assert status is not None
            same = before is not None and (before.inode, before.changed) == (status.st_ino, status.st_ctime_ns)
            if same and status.st_ctime_ns < listing.since:
                self._walk_entries.append(found.path)
                continue
            self._walk_entries.append(found)
            self._entries[found.path] = build_manifest_entry(found, status), len(self._entries)
            if stat.S_ISREG(status.st_mode) and status.st_ino not in cloned:
                cloned.add(status.st_ino)
                self._clone(found, len(self._entries) - 1)

    def _clone(self, found: WalkEntry, number: int) -> None:
        file = os.open(found.name, READ_FLAGS, dir_fd=found.folder)
        try:
            reflink_file(file, self._clone_directory / str(number))
        finally:
            os.close(file)

    def walk(self, moved: Callable[[], None]) -> Iterator[WalkEntry]:
        for one in self._walk_entries:
            yield WalkEntry(one, b"", -1, None) if isinstance(one, bytes) else one

    def read_entry(self, found: WalkEntry) -> ManifestEntry:
        return self._entries[found.path][0]

    def open(self, found: WalkEntry) -> tuple[int, ManifestEntry]:
        entry, number = self._entries[found.path]
        path = self._clone_directory / str(number)
        try:
            file = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        except FileNotFoundError:
            raise ShoalError(
                f"{os.fsdecode(found.path)!r} was not copied: its names changed at the wrong moment"
            ) from None
        path.unlink()
        return file, entry


def reflink_file(file: int, path: Path) -> None:
    """Create `path` as a reflink of the open file. Raises OSError if the file system does not support it."""
    other = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
    try:
        fcntl.ioctl(other, _FICLONE, file)
    finally:
        os.close(other)


def supports_reflink(place: Path) -> bool:
    """Return whether the file system that holds `place` supports reflinks."""
    one, other = place / "one", place / "other"
    one.write_bytes(bytes(4096))
    file = os.open(one, os.O_RDONLY | os.O_CLOEXEC)
    try:
        reflink_file(file, other)
    except OSError as error:
        if error.errno not in (errno.EOPNOTSUPP, errno.EINVAL, errno.ENOTTY, errno.EXDEV):
            raise
        return False
    finally:
        os.close(file)
        one.unlink()
        other.unlink(missing_ok=True)
    return True
