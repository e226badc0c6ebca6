"""The files of a mirror: what is removed, made and written when its items change. Runs in child processes.

Paths are used as they are, below the open folder `root`: items.py has seen to it that none leads through a link.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress

from worker.build.files.items import Item

_FILE = os.O_RDWR | os.O_NOFOLLOW | os.O_CLOEXEC
_NEW = _FILE | os.O_CREAT | os.O_EXCL
_FOLDER = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC


def rearrange(root: int, before: Mapping[str, Item], after: Collection[Item]) -> None:
    """Remove what is no longer as it was, and make what needs no content. `before`: by path, each folder before what is in it."""
    staying = {item.path for item in after if _stays(before.get(item.path), item)}
    for old in reversed([old for path, old in before.items() if path not in staying]):
        if not stat.S_ISSOCK(old.mode):
            (os.rmdir if stat.S_ISDIR(old.mode) else os.unlink)(old.path, dir_fd=root)
    for item in after:
        if item.path not in staying:
            _make(root, item)
        elif (old := before[item.path]).xattrs != item.xattrs:
            for name, _ in old.xattrs:
                with suppress(OSError):  # the system's own stay
                    os.removexattr(_path(root, item), name)


def settle(root: int, items: Collection[Item]) -> None:
    """Once all contents are there: hard links, then the folders' times, which each new name changes."""
    for item in items:
        if _is_hard_link(item):
            os.link(item.link, item.path, src_dir_fd=root, dst_dir_fd=root, follow_symlinks=False)
    for item in items:
        if stat.S_ISDIR(item.mode):
            _close(os.open(item.path, _FOLDER, dir_fd=root), item)


class Contents:
    """Writes the files `new`, and compares the files `again`, which are there. Use as a context manager.

    `differed`: whether one of the latter was not the same. `odd`: numbers of those that had another size than the client said.
    """

    def __init__(self, root: int, new: Mapping[int, Item], again: Mapping[int, Item]) -> None:
        self._root = root
        self._new = new
        self._again = again
        self._open: dict[int, tuple[int, int]] = {}  # descriptor and position
        self.differed = False
        self.odd: set[int] = set()

    def __enter__(self) -> Contents:
        return self

    def __exit__(self, *_: object) -> None:
        for file, _position in self._open.values():
            os.close(file)

    def take(self, pieces: Iterable[tuple[int, bytes]]) -> None:
        """A piece without data is its file's end. Those of other files are dropped."""
        for number, data in pieces:
            if (item := self._new.get(number) or self._again.get(number)) is None:
                continue
            if number not in self._open:
                flags = _NEW if number in self._new else _FILE
                self._open[number] = os.open(item.path, flags, 0o600, dir_fd=self._root), 0
            if data:
                self._write(number, data)
            else:
                self._end(number, item)

    def _write(self, number: int, data: bytes) -> None:
        file, position = self._open[number]
        self._open[number] = file, position + len(data)
        if number in self._again:
            if os.pread(file, len(data), position) == data:
                return
            self.differed = True
        while data:
            written = os.pwrite(file, data, position)
            data, position = data[written:], position + written

    def _end(self, number: int, item: Item) -> None:
        file, size = self._open[number]
        if size != item.size:
            self.odd.add(number)
        if number in self._again and os.fstat(file).st_size != size:
            os.ftruncate(file, size)
            self.differed = True
        del self._open[number]
        _close(file, item)


def _stays(old: Item | None, item: Item) -> bool:
    """A hard link is made anew: its file may be."""
    if old is not None and stat.S_ISDIR(old.mode):
        return stat.S_ISDIR(item.mode)
    return old == item and not _is_hard_link(item)


def _is_hard_link(item: Item) -> bool:
    return bool(item.link) and stat.S_ISREG(item.mode)


def _make(root: int, item: Item) -> None:
    kind = stat.S_IFMT(item.mode)
    if kind == stat.S_IFDIR:
        os.mkdir(item.path, 0o700, dir_fd=root)
    elif kind == stat.S_IFLNK:
        os.symlink(item.link, item.path, dir_fd=root)
        _attribute(_path(root, item), item)
    elif kind != stat.S_IFSOCK and not item.has_content and not _is_hard_link(item):
        os.mknod(item.path, kind | 0o600, item.device, dir_fd=root)
        _attribute(_path(root, item), item)


def _path(root: int, item: Item) -> str:
    return f"/proc/self/fd/{root}/{item.path}"


def _close(file: int, item: Item) -> None:
    try:
        _attribute(file, item)
    finally:
        os.close(file)


def _attribute(file: int | str, item: Item) -> None:
    """Owner, extended attributes, mode and time, in the order in which none undoes another."""
    follow = isinstance(file, int)  # a descriptor allows nothing else
    os.chown(file, item.uid, item.gid, follow_symlinks=follow)
    for name, value in item.xattrs:
        os.setxattr(file, name, value, follow_symlinks=follow)
    if not stat.S_ISLNK(item.mode):
        os.chmod(file, stat.S_IMODE(item.mode))
    os.utime(file, ns=(item.mtime, item.mtime), follow_symlinks=follow)
