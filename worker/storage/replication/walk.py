"""Walks a directory tree that may be changing. The walk never follows symlinks, does not enter mounts, and skips sockets.

`LiveTree` reads the directory itself, and `ReflinkSnapshot` (worker/storage/replication/reflink.py) reads a point-in-time capture of it.
"""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import NamedTuple, Protocol

from worker.storage.replication.manifest import ManifestEntry

_NO_XATTR_ERRNOS = (errno.ENOTSUP, errno.ENODATA, errno.ENOENT, errno.ENOTDIR)
SELINUX_XATTR = "security.selinux"  # not replicated: each node labels its own volumes
READ_FLAGS = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_NOATIME | os.O_CLOEXEC
_DIRECTORY_FLAGS = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC


class WalkEntry(NamedTuple):
    """Describes one walked path.

    `folder` is a descriptor of its parent, valid until the walk advances. `status` is None if the path is known to be unchanged.
    """

    path: bytes
    name: bytes
    folder: int
    status: os.stat_result | None


class ScanSource(Protocol):
    def walk(self, moved: Callable[[], None]) -> Iterator[WalkEntry]:
        """Yield all paths in manifest order. Call `moved` if one is added or removed during the walk."""

    def read_entry(self, found: WalkEntry) -> ManifestEntry:
        """Return the metadata of a path, without fingerprints. Raises OSError if it no longer exists."""

    def open(self, found: WalkEntry) -> tuple[int, ManifestEntry]:
        """Return a descriptor for the file's content, and its metadata as of that moment."""


class LiveTree:
    """Reads directly from the directory descriptor `top`."""

    def __init__(self, top: int) -> None:
        self._root_fd = top

    def walk(self, moved: Callable[[], None]) -> Iterator[WalkEntry]:
        return walk_tree(self._root_fd, moved)

    def read_entry(self, found: WalkEntry) -> ManifestEntry:
        assert found.status is not None
        return build_manifest_entry(found, found.status)

    def open(self, found: WalkEntry) -> tuple[int, ManifestEntry]:
        file = os.open(found.name, READ_FLAGS, dir_fd=found.folder)
        try:
            status = os.fstat(file)
            if not stat.S_ISREG(status.st_mode):
                raise FileNotFoundError(errno.ENOENT, "it is no file any more", found.path)
            return file, build_manifest_entry(found, status)
        except BaseException:
            os.close(file)
            raise


def walk_tree(top: int, moved: Callable[[], None]) -> Iterator[WalkEntry]:
    """Walk the tree under the directory descriptor `top`. See ScanSource.walk."""
    status = os.fstat(top)
    yield WalkEntry(b"", b".", top, status)
    above = [(b"", top, iter(_list_sorted(top, status, moved)))]
    try:
        while above:
            path, folder, names = above[-1]
            if (name := next(names, None)) is None:
                above.pop()
                if folder != top:
                    os.close(folder)
                continue
            there = _try_lstat(name, folder)
            if there is None:
                moved()
            elif not stat.S_ISSOCK(there.st_mode):
                yield WalkEntry(path + name, name, folder, there)
                if stat.S_ISDIR(there.st_mode) and there.st_dev == status.st_dev:
                    with suppress(OSError):  # removed or replaced since the stat
                        inner = os.open(name, _DIRECTORY_FLAGS, dir_fd=folder)
                        above.append((path + name + b"/", inner, iter(_list_sorted(inner, there, moved))))
    finally:
        for _, folder, _ in above[1:]:
            os.close(folder)


def _list_sorted(folder: int, before: os.stat_result, moved: Callable[[], None]) -> list[bytes]:
    names = sorted(map(os.fsencode, os.listdir(folder)))
    if os.fstat(folder).st_ctime_ns != before.st_ctime_ns:
        moved()
    return names


def _try_lstat(name: bytes, folder: int) -> os.stat_result | None:
    try:
        return os.stat(name, dir_fd=folder, follow_symlinks=False)
    except FileNotFoundError:
        return None


def build_manifest_entry(found: WalkEntry, status: os.stat_result) -> ManifestEntry:
    is_link = stat.S_ISLNK(status.st_mode)
    is_device = stat.S_ISCHR(status.st_mode) or stat.S_ISBLK(status.st_mode)
    return ManifestEntry(
        path=found.path,
        mode=status.st_mode,
        uid=status.st_uid,
        gid=status.st_gid,
        modified=status.st_mtime_ns,
        size=status.st_size if stat.S_ISREG(status.st_mode) else 0,
        device=status.st_rdev if is_device else 0,
        target=os.readlink(found.name, dir_fd=found.folder) if is_link else b"",
        attributes=_read_xattrs(b"/proc/self/fd/%d/%s" % (found.folder, found.name)),
        inode=status.st_ino,
        changed=status.st_ctime_ns,
    )


def _read_xattrs(place: bytes) -> tuple[tuple[str, bytes], ...]:
    try:
        names = sorted(os.listxattr(place, follow_symlinks=False))
        return tuple((name, os.getxattr(place, name, follow_symlinks=False)) for name in names if name != SELINUX_XATTR)
    except OSError as error:
        if error.errno in _NO_XATTR_ERRNOS:
            return ()
        raise
