"""Packs a root file system (export), a path (`docker cp`) or an overlay's upper directory (commit) into a tar stream.

All access is relative to descriptors, symlinks below the starting point are never followed, and memory use is bounded. Runs in
child processes.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Collection, Iterator

from common.fs import sparse_files
from worker.images.overlay_format import OPAQUE_XATTR
from worker.images.tar.compression import CHUNK_SIZE
from worker.images.tar.extractor import OPAQUE_WHITEOUT, WHITEOUT_PREFIX
from worker.images.tar.sparse import ZERO_BUFFER, zero_filled_views
from worker.images.tar.tarformat import (
    BLOCK_DEVICE,
    CHAR_DEVICE,
    DIRECTORY,
    FIFO,
    FILE,
    HARD_LINK,
    SYMLINK,
    TarEntry,
    encode_tar_header,
    end_of_archive,
    tar_block_padding,
)

TarChunk = bytes | memoryview  # bytes are data; a memoryview is part of a hole

# sockets are omitted: tar cannot represent them
_ENTRY_TYPES = {
    stat.S_IFREG: FILE,
    stat.S_IFDIR: DIRECTORY,
    stat.S_IFLNK: SYMLINK,
    stat.S_IFCHR: CHAR_DEVICE,
    stat.S_IFBLK: BLOCK_DEVICE,
    stat.S_IFIFO: FIFO,
}
_DIRECTORY_FLAGS = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC


class TarPacker:
    """Produces the entries of one archive.

    `whiteouts` converts the markers in an overlay's upper directory to `.wh.` entries. `skip_contents_of` lists the archive names of
    directories to pack as empty. `sparse` writes sparse members. Many tar readers extract those incorrectly, so `sparse` is off by
    default and never used for layers.
    """

    def __init__(
        self, *, whiteouts: bool = False, skip_contents_of: Collection[str] = (), sparse: bool = False
    ) -> None:
        self._sparse = sparse
        self._whiteouts = whiteouts
        self._skip_contents_of = skip_contents_of
        self._hard_links: dict[tuple[int, int], TarEntry] = {}  # the first entry of each inode

    def pack_tree(self, dir_fd: int, name: str) -> Iterator[TarChunk]:
        """Pack the directory descriptor `dir_fd` recursively as `name`. An empty `name` omits the directory's own entry."""
        if name:
            yield encode_tar_header(tar_entry_from_stat(os.fstat(dir_fd), name.rstrip("/") + "/", dir_fd, ""))
        if name not in self._skip_contents_of:
            yield from self._pack_children(dir_fd, name.rstrip("/") + "/" if name else "")

    def pack_path(self, parent: int, base: str, name: str) -> Iterator[TarChunk]:
        """Pack the entry `base` of the directory `parent` as `name`, recursively if it is a directory."""
        yield from self._pack_entry(parent, base, name)

    def _pack_children(self, dir_fd: int, prefix: str) -> Iterator[TarChunk]:
        if self._whiteouts and prefix and _read_xattr(dir_fd, OPAQUE_XATTR) == b"y":
            yield encode_tar_header(TarEntry(prefix + OPAQUE_WHITEOUT, mode=0))
        for base in sorted(os.listdir(dir_fd)):
            yield from self._pack_entry(dir_fd, base, prefix + base)

    def _pack_entry(self, parent: int, base: str, name: str) -> Iterator[TarChunk]:
        try:
            status = os.stat(base, dir_fd=parent, follow_symlinks=False)
        except FileNotFoundError:
            return  # deleted concurrently by a running container
        if self._whiteouts and stat.S_ISCHR(status.st_mode) and status.st_rdev == 0:
            head, _, last = name.rpartition("/")
            yield encode_tar_header(
                TarEntry(f"{head}/{WHITEOUT_PREFIX}{last}" if head else WHITEOUT_PREFIX + last, mode=0)
            )
        elif stat.S_ISDIR(status.st_mode):
            yield from self._pack_directory(parent, base, name)
        elif stat.S_IFMT(status.st_mode) in _ENTRY_TYPES:
            yield from self._pack_non_directory(parent, base, name, status)

    def _pack_directory(self, parent: int, base: str, name: str) -> Iterator[TarChunk]:
        dir_fd = os.open(base, _DIRECTORY_FLAGS, dir_fd=parent)
        try:
            yield from self.pack_tree(dir_fd, name)
        finally:
            os.close(dir_fd)

    def _pack_non_directory(self, parent: int, base: str, name: str, status: os.stat_result) -> Iterator[TarChunk]:
        if status.st_nlink > 1 and (first := self._hard_links.get((status.st_dev, status.st_ino))):
            # Docker applies a link's owner, mode, time and attributes to the file.
            yield encode_tar_header(first._replace(name=name, type=HARD_LINK, size=0, link=first.name))
            return
        if not stat.S_ISREG(status.st_mode):
            link = os.readlink(base, dir_fd=parent) if stat.S_ISLNK(status.st_mode) else ""
            entry = tar_entry_from_stat(status, name, -1, link)
            self._record_link_target(status, entry)
            yield encode_tar_header(entry)
            return
        file = os.open(base, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC | os.O_NONBLOCK, dir_fd=parent)
        try:
            entry = tar_entry_from_stat(os.fstat(file), name, file, "")
            self._record_link_target(status, entry)
            yield from self._pack_file(file, entry)
        finally:
            os.close(file)

    def _record_link_target(self, status: os.stat_result, entry: TarEntry) -> None:
        if status.st_nlink > 1:
            self._hard_links[status.st_dev, status.st_ino] = entry

    def _pack_file(self, file: int, entry: TarEntry) -> Iterator[TarChunk]:
        segments = sparse_files.find_data_segments(file, entry.size) if self._sparse else None
        if segments is None:
            yield encode_tar_header(entry)
            yield from read_file_content(file, entry.size)
            yield tar_block_padding(entry.size)
            return
        yield encode_tar_header(entry._replace(segments=segments))
        for offset, length in segments:
            yield from _read_range(file, offset, length)
        yield tar_block_padding(sum(length for _, length in segments))


def assemble_tar_stream(chunks: Iterator[TarChunk]) -> Iterator[bytes]:
    """Coalesce small chunks into large ones and append the end-of-archive marker."""
    pending: list[TarChunk] = []
    size = 0
    for chunk in chunks:
        # emit holes separately so they stay detectable
        if isinstance(chunk, memoryview) and len(chunk) >= sparse_files.MIN_SPARSE_SIZE:
            if size:
                yield b"".join(pending)
                pending, size = [], 0
            yield ZERO_BUFFER[: len(chunk)]  # a full slice is not copied
            continue
        pending.append(chunk)
        size += len(chunk)
        if size >= CHUNK_SIZE:
            yield b"".join(pending)
            pending, size = [], 0
    pending.append(end_of_archive())
    yield b"".join(pending)


def read_file_content(file: int, size: int) -> Iterator[TarChunk]:
    """Yield exactly `size` bytes, truncating or zero-padding a file whose size changed.

    Holes are yielded as zero views without being read.
    """
    segments = sparse_files.find_data_segments(file, size)
    if segments is None:
        return _read_range(file, 0, size)
    return _read_sparse_file(file, size, segments)


def _read_sparse_file(file: int, size: int, segments: sparse_files.Segments) -> Iterator[TarChunk]:
    position = 0
    for offset, length in segments:
        yield from zero_filled_views(offset - position)
        yield from _read_range(file, offset, length)
        position = offset + length
    yield from zero_filled_views(size - position)


def _read_range(file: int, offset: int, length: int) -> Iterator[bytes]:
    while length > 0:
        data = os.pread(file, min(length, CHUNK_SIZE), offset) or bytes(min(length, CHUNK_SIZE))
        offset, length = offset + len(data), length - len(data)
        yield data


def tar_entry_from_stat(status: os.stat_result, name: str, file: int, link: str) -> TarEntry:
    """Build a tar entry from a stat result. `file` is a descriptor for reading xattrs, or -1."""
    kind = _ENTRY_TYPES[stat.S_IFMT(status.st_mode)]
    return TarEntry(
        name=name,
        type=kind,
        mode=stat.S_IMODE(status.st_mode),
        uid=status.st_uid,
        gid=status.st_gid,
        mtime=int(status.st_mtime),
        size=status.st_size if kind == FILE else 0,
        link=link,
        major=os.major(status.st_rdev) if kind in (CHAR_DEVICE, BLOCK_DEVICE) else 0,
        minor=os.minor(status.st_rdev) if kind in (CHAR_DEVICE, BLOCK_DEVICE) else 0,
        xattrs=_read_xattrs(file) if file >= 0 else {},
    )


def _read_xattrs(file: int) -> dict[str, bytes]:
    try:
        names = os.listxattr(file)
    except OSError:
        return {}
    if not names:
        return {}
    return {
        name: value
        for name in sorted(names)
        if not name.startswith(
            ("trusted.overlay.", "user.overlay.", "security.selinux")
        )  # the SELinux label is host-specific
        if (value := _read_xattr(file, name)) is not None
    }


def _read_xattr(file: int, name: str) -> bytes | None:
    try:
        return os.getxattr(file, name)
    except OSError:
        return None  # removed concurrently, or not readable
