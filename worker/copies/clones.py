"""A folder as it was in a pause, to be read afterwards: where files can share their blocks, a clone of each changed one takes no time."""

from __future__ import annotations

import errno
import fcntl
import os
import stat
from collections.abc import Callable, Iterator
from pathlib import Path

from common.errors import ShoalError
from worker.copies.entries import ManifestEntry, ManifestReader
from worker.copies.walk import READ_FLAGS, WalkEntry, build_manifest_entry, walk_tree

_FICLONE = 0x40049409


class ReflinkSnapshot:
    """`top`: a descriptor of the folder, to which nobody writes until this is made. `known`: a list of what it had before. The clones are
    files in `place`, each until it is read."""

    def __init__(self, top: int, known: Path, place: Path) -> None:
        self._clone_directory = place
        self._walk_entries: list[WalkEntry | bytes] = []  # the path alone of what is as it was known
        self._entries: dict[bytes, tuple[ManifestEntry, int]] = {}  # and the number of the clone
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
    """Raises OSError where the file system cannot."""
    other = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
    try:
        fcntl.ioctl(other, _FICLONE, file)
    finally:
        os.close(other)


def supports_reflink(place: Path) -> bool:
    """Whether files there can share their blocks."""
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
