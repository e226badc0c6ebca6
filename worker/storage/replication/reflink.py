"""Captures a frozen volume with reflinks, so that its containers can resume before the changed files are read."""

from __future__ import annotations

import errno
import fcntl
import os
import stat
from collections.abc import Callable, Iterator
from pathlib import Path

from common.errors import ShoalError
from worker.storage.replication.manifest import FileManifestEntry, FileManifestReader
from worker.storage.replication.walk import READ_FLAGS, DirectoryWalkEntry, build_manifest_entry, walk_tree

_FICLONE = 0x40049409


class ReflinkSnapshot:
    """Provides a point-in-time view of the directory descriptor `root_fd`, which must not change until the constructor returns.
    Files that changed since the manifest `previous` are cloned into `clone_dir`. Each clone is unlinked when it is opened.
    """

    def __init__(self, root_fd: int, previous: Path, clone_dir: Path) -> None:
        self._clone_directory = clone_dir
        self._walk_entries: list[DirectoryWalkEntry | bytes] = []  # only the path, for unchanged entries
        self._entries: dict[bytes, tuple[FileManifestEntry, int]] = {}  # entry and clone number, by path
        manifest, cloned = FileManifestReader(previous), set[int]()
        for item in walk_tree(root_fd, lambda: None):
            _, before = manifest.advance_to(item.path)
            status = item.status
            assert status is not None
            same = before is not None and (before.inode, before.ctime_ns) == (status.st_ino, status.st_ctime_ns)
            if same and status.st_ctime_ns < manifest.since:
                self._walk_entries.append(item.path)
                continue
            self._walk_entries.append(item)
            self._entries[item.path] = build_manifest_entry(item, status), len(self._entries)
            if stat.S_ISREG(status.st_mode) and status.st_ino not in cloned:
                cloned.add(status.st_ino)
                self._clone(item, len(self._entries) - 1)

    def _clone(self, item: DirectoryWalkEntry, number: int) -> None:
        fd = os.open(item.name, READ_FLAGS, dir_fd=item.dir_fd)
        try:
            reflink_file(fd, self._clone_directory / str(number))
        finally:
            os.close(fd)

    def walk(self, on_change: Callable[[], None]) -> Iterator[DirectoryWalkEntry]:
        for item in self._walk_entries:
            yield DirectoryWalkEntry(item, b"", -1, None) if isinstance(item, bytes) else item

    def read_entry(self, item: DirectoryWalkEntry) -> FileManifestEntry:
        return self._entries[item.path][0]

    def open_file(self, found: DirectoryWalkEntry) -> tuple[int, FileManifestEntry]:
        entry, number = self._entries[found.path]
        path = self._clone_directory / str(number)
        try:
            fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        except FileNotFoundError:
            raise ShoalError(
                f"failed to copy {os.fsdecode(found.path)!r}: its hard links changed during the sync"
            ) from None
        path.unlink()
        return fd, entry


def reflink_file(fd: int, path: Path) -> None:
    """Create `path` as a reflink of the open file. Raises OSError if the file system does not support it."""
    clone_fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
    try:
        fcntl.ioctl(clone_fd, _FICLONE, fd)
    finally:
        os.close(clone_fd)


def supports_reflink(directory: Path) -> bool:
    source, clone = directory / "one", directory / "other"
    source.write_bytes(bytes(4096))
    fd = os.open(source, os.O_RDONLY | os.O_CLOEXEC)
    try:
        reflink_file(fd, clone)
    except OSError as error:
        if error.errno not in (errno.EOPNOTSUPP, errno.EINVAL, errno.ENOTTY, errno.EXDEV):
            raise
        return False
    finally:
        os.close(fd)
        source.unlink()
        clone.unlink(missing_ok=True)
    return True
