"""Walks a directory tree that may be changing. The walk never follows symlinks, does not enter mounts, and skips sockets."""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from typing import NamedTuple

from worker.storage.replication.manifest import FileManifestEntry

_NO_XATTR_ERRNOS = (errno.ENOTSUP, errno.ENODATA, errno.ENOENT, errno.ENOTDIR)
SELINUX_XATTR = "security.selinux"  # not replicated: each node labels its own volumes
READ_FLAGS = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_NOATIME | os.O_CLOEXEC
_DIRECTORY_FLAGS = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC


class DirectoryWalkEntry(NamedTuple):
    """Describes one walked path. `dir_fd` refers to its parent and is valid until the walk advances."""

    path: bytes
    name: bytes
    dir_fd: int
    status: os.stat_result


class HardlinkFinder:
    """Recognizes the files that one walk has already seen under another path."""

    def __init__(self) -> None:
        self._sources: dict[tuple[int, int], bytes] = {}  # by device and inode

    def find_source(self, item: DirectoryWalkEntry) -> bytes:
        """Return the path at which the walk first saw this inode, or b"" if this is the first."""
        if item.status.st_nlink == 1 or not stat.S_ISREG(item.status.st_mode):
            return b""
        first = self._sources.setdefault((item.status.st_dev, item.status.st_ino), item.path)
        return first if first != item.path else b""

    def forget(self, item: DirectoryWalkEntry) -> None:
        self._sources.pop((item.status.st_dev, item.status.st_ino), None)


def open_walked_file(item: DirectoryWalkEntry) -> tuple[int, FileManifestEntry]:
    """Return a descriptor for a regular file's content, and its metadata as of that moment. Raises OSError."""
    fd = os.open(item.name, READ_FLAGS, dir_fd=item.dir_fd)
    try:
        status = os.fstat(fd)
        if not stat.S_ISREG(status.st_mode):
            raise FileNotFoundError(errno.ENOENT, "no longer a regular file", item.path)
        return fd, build_manifest_entry(item, status)
    except BaseException:
        os.close(fd)
        raise


def walk_tree(
    root_fd: int, on_change: Callable[[], None], only: Collection[bytes] | None = None
) -> Iterator[DirectoryWalkEntry]:
    """Yield the paths under `root_fd` in manifest order. Call `on_change` if one is added or removed during the walk.

    `only` limits the walk to these paths, and must include their ancestors.
    """
    selected: dict[bytes, list[bytes]] = {}
    for selected_path in sorted(filter(None, only or ())):
        selected.setdefault(os.path.dirname(selected_path), []).append(os.path.basename(selected_path))

    def iter_names(directory: bytes, fd: int, before: os.stat_result) -> Iterator[bytes]:
        if only is None:
            return iter(_list_sorted(fd, before, on_change))
        return iter(selected.get(directory, ()))

    status = os.fstat(root_fd)
    yield DirectoryWalkEntry(b"", b".", root_fd, status)
    stack = [(b"", root_fd, iter_names(b"", root_fd, status))]
    try:
        while stack:
            path, dir_fd, names = stack[-1]
            if (name := next(names, None)) is None:
                stack.pop()
                if dir_fd != root_fd:
                    os.close(dir_fd)
                continue
            child = _try_lstat(name, dir_fd)
            if child is None:
                on_change()
            elif not stat.S_ISSOCK(child.st_mode):
                yield DirectoryWalkEntry(path + name, name, dir_fd, child)
                if stat.S_ISDIR(child.st_mode) and child.st_dev == status.st_dev:
                    with suppress(FileNotFoundError, NotADirectoryError):  # removed or replaced since the stat
                        child_fd = os.open(name, _DIRECTORY_FLAGS, dir_fd=dir_fd)
                        stack.append((path + name + b"/", child_fd, iter_names(path + name, child_fd, child)))
    finally:
        for _, dir_fd, _ in stack[1:]:
            os.close(dir_fd)


def _list_sorted(dir_fd: int, before: os.stat_result, on_change: Callable[[], None]) -> list[bytes]:
    names = sorted(map(os.fsencode, os.listdir(dir_fd)))
    if os.fstat(dir_fd).st_ctime_ns != before.st_ctime_ns:
        on_change()
    return names


def _try_lstat(name: bytes, dir_fd: int) -> os.stat_result | None:
    try:
        return os.stat(name, dir_fd=dir_fd, follow_symlinks=False)
    except FileNotFoundError:
        return None


def build_manifest_entry(entry: DirectoryWalkEntry, status: os.stat_result) -> FileManifestEntry:
    is_link = stat.S_ISLNK(status.st_mode)
    is_device = stat.S_ISCHR(status.st_mode) or stat.S_ISBLK(status.st_mode)
    return FileManifestEntry(
        path=entry.path,
        mode=status.st_mode,
        uid=status.st_uid,
        gid=status.st_gid,
        mtime_ns=status.st_mtime_ns,
        size=status.st_size if stat.S_ISREG(status.st_mode) else 0,
        device=status.st_rdev if is_device else 0,
        target=os.readlink(entry.name, dir_fd=entry.dir_fd) if is_link else b"",
        xattrs=_read_xattrs(b"/proc/self/fd/%d/%s" % (entry.dir_fd, entry.name)),
        inode=status.st_ino,
        ctime_ns=status.st_ctime_ns,
    )


def _read_xattrs(path: bytes) -> tuple[tuple[str, bytes], ...]:
    try:
        names = sorted(os.listxattr(path, follow_symlinks=False))
        return tuple((name, os.getxattr(path, name, follow_symlinks=False)) for name in names if name != SELINUX_XATTR)
    except OSError as error:
        if error.errno in _NO_XATTR_ERRNOS:
            return ()
        raise
