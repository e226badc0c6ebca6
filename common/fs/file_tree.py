"""Describes a file tree, reads its files in constant memory, and verifies their digests."""

from __future__ import annotations

import hashlib
import os
import stat
import tarfile
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

from common.errors import InvalidArgument
from common.fs.local_files import open_scanned_file

DIGEST_SIZE = 16  # leading bytes of SHA-256
NO_DIGEST = bytes(DIGEST_SIZE)
CHUNK_SIZE = 1 << 18
_READ_FLAGS = os.O_RDONLY | getattr(os, "O_BINARY", 0)  # Windows translates line endings by default
_TAR_TYPES = {
    stat.S_IFREG: tarfile.REGTYPE,
    stat.S_IFDIR: tarfile.DIRTYPE,
    stat.S_IFLNK: tarfile.SYMTYPE,
    stat.S_IFIFO: tarfile.FIFOTYPE,
}
TREE_FILE_TYPES = frozenset(_TAR_TYPES)


class TreeEntry(NamedTuple):
    """Describes one file. `mode` is an st_mode, and `mtime` is in seconds. A directory precedes its contents.

    `link` is a symlink's target, or an earlier name of the same regular file. Only an entry with a `size` has content.
    """

    name: str
    mode: int
    size: int = 0
    digest: bytes = NO_DIGEST
    link: str = ""
    mtime: int = 0
    uid: int = 0
    gid: int = 0


class FileChanged(InvalidArgument):
    """A file no longer has the content that its entry describes."""


@dataclass
class LocalTree:
    """Holds a tree's entries, and the local path of each digest."""

    entries: list[TreeEntry] = field(default_factory=list)
    paths: dict[bytes, str] = field(default_factory=dict)
    generated: dict[bytes, bytes] = field(default_factory=dict)

    def add(self, entry: TreeEntry, path: str) -> None:
        self.entries.append(entry)
        if entry.size:
            self.paths[entry.digest] = path

    def add_generated(self, name: str, data: bytes) -> None:
        """Add a file that exists only in memory."""
        digest = hashlib.sha256(data).digest()[:DIGEST_SIZE]
        self.entries.append(TreeEntry(name, stat.S_IFREG | 0o600, len(data), digest))
        self.generated[digest] = data

    def read(self, entry: TreeEntry) -> Iterator[bytes]:
        if entry.digest in self.generated:
            return iter([self.generated[entry.digest]])
        return read_verified(self.paths[entry.digest], entry)


def read_scanned_file(path: str, size: int) -> Iterator[bytes]:
    """Yield a file up to its scanned size, because a log file may keep growing. Raises OSError."""
    descriptor = open_scanned_file(path, _READ_FLAGS)
    try:
        while size and (chunk := os.read(descriptor, min(size, CHUNK_SIZE))):
            size -= len(chunk)
            yield chunk
    finally:
        os.close(descriptor)


def read_verified(path: str, entry: TreeEntry) -> Iterator[bytes]:
    """Yield an entry's content. Anything appended since the scan is ignored. Raises FileChanged."""
    digest = hashlib.sha256()
    remaining = entry.size
    try:
        for chunk in read_scanned_file(path, entry.size):
            digest.update(chunk)
            remaining -= len(chunk)
            yield chunk
    except OSError as error:
        raise FileChanged(f"cannot read {path}: {error.strerror}") from None
    if remaining or digest.digest()[:DIGEST_SIZE] != entry.digest:
        raise FileChanged(f"{path} changed while it was being sent: stop the program that writes it, and try again")


def stream_tar(entries: Iterable[TreeEntry], read: Callable[[TreeEntry], Iterable[bytes]]) -> Iterator[bytes]:
    yield from stream_tar_members(entries, read)
    yield bytes(2 * tarfile.BLOCKSIZE)


def stream_tar_members(entries: Iterable[TreeEntry], read: Callable[[TreeEntry], Iterable[bytes]]) -> Iterator[bytes]:
    for entry in entries:
        yield _encode_tar_header(entry)
        if entry.size:
            yield from read(entry)
            yield bytes(-entry.size % tarfile.BLOCKSIZE)


def _encode_tar_header(entry: TreeEntry) -> bytes:
    header = tarfile.TarInfo(entry.name)
    header.type = _TAR_TYPES[stat.S_IFMT(entry.mode)]
    if entry.link and stat.S_ISREG(entry.mode):
        header.type = tarfile.LNKTYPE
    header.mode = stat.S_IMODE(entry.mode)
    header.size = entry.size
    header.linkname = entry.link
    header.mtime = entry.mtime
    header.uid = entry.uid
    header.gid = entry.gid
    return header.tobuf(tarfile.PAX_FORMAT, "utf-8", "surrogateescape")
