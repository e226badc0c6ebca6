"""Packs a folder into a tar stream: a root file system (export), a path (`docker cp`) or an overlay's upper folder (commit).

Works relative to descriptors and follows no link below its start; memory is bounded. Runs in child processes.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Collection, Iterator

from common import holes
from worker.images.tar.applier import OPAQUE, OPAQUE_MARK, WHITEOUT
from worker.images.tar.compression import CHUNK
from worker.images.tar.sparse import NOTHING, hole
from worker.images.tar.tarformat import (
    BLOCK_DEVICE,
    CHAR,
    FIFO,
    FILE,
    FOLDER,
    HARD_LINK,
    SYMLINK,
    Entry,
    padding,
    trailer,
    write_header,
)

Piece = bytes | memoryview  # data, or a part of a hole

_TYPES = {
    stat.S_IFREG: FILE,
    stat.S_IFDIR: FOLDER,
    stat.S_IFLNK: SYMLINK,
    stat.S_IFCHR: CHAR,
    stat.S_IFBLK: BLOCK_DEVICE,
    stat.S_IFIFO: FIFO,
}  # sockets are left out: no tar can hold them
_FOLDER_FLAGS = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC


class Packer:
    """One archive. `whiteouts`: the folder is an overlay's upper, whose marks become `.wh.` names. `closed`: names in the
    archive of folders that stay empty there. `sparse`: holes are left out, for a reader that is known to understand that. Many
    do not, and take such a member for a file with other content: so it is never the default, and never for layers."""

    def __init__(self, *, whiteouts: bool = False, closed: Collection[str] = (), sparse: bool = False) -> None:
        self._sparse = sparse
        self._whiteouts = whiteouts
        self._closed = closed
        self._links: dict[tuple[int, int], str] = {}

    def tree(self, folder: int, name: str) -> Iterator[Piece]:
        """The folder (a descriptor) as `name`, then all below it. An empty `name` leaves the folder's own entry out."""
        if name:
            yield write_header(describe(os.fstat(folder), name.rstrip("/") + "/", folder, ""))
        if name not in self._closed:
            yield from self._below(folder, name.rstrip("/") + "/" if name else "")

    def single(self, parent: int, base: str, name: str) -> Iterator[Piece]:
        """One entry of the folder `parent`, in the archive as `name`; a folder with all below it."""
        yield from self._entry(parent, base, name)

    def _below(self, folder: int, prefix: str) -> Iterator[Piece]:
        if self._whiteouts and prefix and _xattr(folder, OPAQUE) == b"y":
            yield write_header(Entry(prefix + OPAQUE_MARK, mode=0))
        for base in sorted(os.listdir(folder)):
            yield from self._entry(folder, base, prefix + base)

    def _entry(self, parent: int, base: str, name: str) -> Iterator[Piece]:
        try:
            status = os.stat(base, dir_fd=parent, follow_symlinks=False)
        except FileNotFoundError:
            return  # a running container removed it meanwhile
        if self._whiteouts and stat.S_ISCHR(status.st_mode) and status.st_rdev == 0:
            folder, _, last = name.rpartition("/")
            yield write_header(Entry(f"{folder}/{WHITEOUT}{last}" if folder else WHITEOUT + last, mode=0))
        elif stat.S_ISDIR(status.st_mode):
            yield from self._folder(parent, base, name)
        elif stat.S_IFMT(status.st_mode) in _TYPES:
            yield from self._leaf(parent, base, name, status)

    def _folder(self, parent: int, base: str, name: str) -> Iterator[Piece]:
        folder = os.open(base, _FOLDER_FLAGS, dir_fd=parent)
        try:
            yield from self.tree(folder, name)
        finally:
            os.close(folder)

    def _leaf(self, parent: int, base: str, name: str, status: os.stat_result) -> Iterator[Piece]:
        key = (status.st_dev, status.st_ino)
        if status.st_nlink > 1 and key in self._links:
            yield write_header(Entry(name, HARD_LINK, stat.S_IMODE(status.st_mode), link=self._links[key]))
            return
        if status.st_nlink > 1:
            self._links[key] = name
        if not stat.S_ISREG(status.st_mode):
            link = os.readlink(base, dir_fd=parent) if stat.S_ISLNK(status.st_mode) else ""
            yield write_header(describe(status, name, -1, link))
            return
        file = os.open(base, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC | os.O_NONBLOCK, dir_fd=parent)
        try:
            yield from self._file(file, describe(os.fstat(file), name, file, ""))
        finally:
            os.close(file)

    def _file(self, file: int, entry: Entry) -> Iterator[Piece]:
        found = holes.segments(file, entry.size) if self._sparse else None
        if found is None:
            yield write_header(entry)
            yield from content(file, entry.size)
            yield padding(entry.size)
            return
        yield write_header(entry._replace(segments=found))
        for offset, length in found:
            yield from _read(file, offset, length)
        yield padding(sum(length for _, length in found))


def pack(chunks: Iterator[Piece]) -> Iterator[bytes]:
    """Ends the archive and gathers small pieces, so that a consumer sees few and large ones."""
    pending: list[Piece] = []
    size = 0
    for chunk in chunks:
        if isinstance(chunk, memoryview) and len(chunk) >= holes.LEAST:  # a hole goes alone, so that it stays one
            if size:
                yield b"".join(pending)
                pending, size = [], 0
            yield NOTHING[: len(chunk)]  # no copy where that is all of it
            continue
        pending.append(chunk)
        size += len(chunk)
        if size >= CHUNK:
            yield b"".join(pending)
            pending, size = [], 0
    pending.append(trailer())
    yield b"".join(pending)


def content(file: int, size: int) -> Iterator[Piece]:
    """Exactly `size` bytes: what a file grew by is left out, what it lost is zeroes. Holes are not read: they are views of zeroes."""
    found = holes.segments(file, size)
    position = 0
    for offset, length in [(0, size)] if found is None else found:
        yield from hole(offset - position)
        yield from _read(file, offset, length)
        position = offset + length
    yield from hole(size - position)


def _read(file: int, offset: int, length: int) -> Iterator[bytes]:
    while length > 0:
        data = os.pread(file, min(length, CHUNK), offset) or bytes(min(length, CHUNK))
        offset, length = offset + len(data), length - len(data)
        yield data


def describe(status: os.stat_result, name: str, file: int, link: str) -> Entry:
    """An entry as the file system has it; `file` is open for its extended attributes, or -1."""
    kind = _TYPES[stat.S_IFMT(status.st_mode)]
    return Entry(
        name=name,
        type=kind,
        mode=stat.S_IMODE(status.st_mode),
        uid=status.st_uid,
        gid=status.st_gid,
        mtime=int(status.st_mtime),
        size=status.st_size if kind == FILE else 0,
        link=link,
        major=os.major(status.st_rdev) if kind in (CHAR, BLOCK_DEVICE) else 0,
        minor=os.minor(status.st_rdev) if kind in (CHAR, BLOCK_DEVICE) else 0,
        xattrs=_xattrs(file) if file >= 0 else {},
    )


def _xattrs(file: int) -> dict[str, bytes]:
    try:
        names = os.listxattr(file)
    except OSError:
        return {}
    return {
        name: value
        for name in sorted(names)
        if not name.startswith(
            ("trusted.overlay.", "user.overlay.", "security.selinux")
        )  # the last is the machine's own
        if (value := _xattr(file, name)) is not None
    }


def _xattr(file: int, name: str) -> bytes | None:
    try:
        return os.getxattr(file, name)
    except OSError:
        return None  # removed meanwhile, or not ours to read
