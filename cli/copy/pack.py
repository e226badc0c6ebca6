"""Streams local files as a tar archive without holding them in memory."""

from __future__ import annotations

import os
import stat
import sys
import tarfile
from collections.abc import Iterable, Iterator

from cli.api.errors import CliError
from common.fs import sparse_files
from common.fs.local_files import archive_permissions, open_scanned_file, to_posix_path

CHUNK_SIZE = 256 * 1024
_MEMBER_TYPES = {  # tar cannot represent sockets
    stat.S_IFREG: tarfile.REGTYPE,
    stat.S_IFDIR: tarfile.DIRTYPE,
    stat.S_IFLNK: tarfile.SYMTYPE,
    stat.S_IFIFO: tarfile.FIFOTYPE,
    stat.S_IFCHR: tarfile.CHRTYPE,
    stat.S_IFBLK: tarfile.BLKTYPE,
}

HardLinks = dict[tuple[int, int], str]  # an archive's first name for each device and inode


def pack_tar(source: str, name: str) -> Iterator[bytes]:
    """Yield the archive of a file or directory, renaming its root to `name`. An empty `name` copies only the contents."""
    return pack_members(_walk(source, name or "."))


def pack_members(members: Iterable[tuple[str, str]]) -> Iterator[bytes]:
    """Yield the archive of the given (local path, name in the archive) pairs."""
    hard_links: HardLinks = {}
    for path, member_name in members:
        try:
            yield from tar_member(hard_links, path, member_name)
        except OSError as error:
            raise CliError(f"cannot read {path}: {error.strerror or error}") from None
    yield bytes(2 * tarfile.BLOCKSIZE)


def _walk(source: str, name: str) -> Iterator[tuple[str, str]]:
    yield source, name
    if os.path.isdir(source) and not os.path.islink(source):
        yield from _walk_children(source, name)


def _walk_children(directory: str, name: str) -> Iterator[tuple[str, str]]:
    with os.scandir(directory) as entries:
        children = sorted(entries, key=lambda entry: entry.name)
    for child in children:
        if child.is_dir(follow_symlinks=False):
            yield from _walk(child.path, f"{name}/{child.name}")
        else:
            yield child.path, f"{name}/{child.name}"


def tar_member(hard_links: HardLinks, path: str, name: str, *, keep_owner: bool = True) -> Iterator[bytes]:
    """Yield the tar entry of one file, or nothing for a socket. Raises OSError.

    Without `keep_owner`, the entry belongs to root, because the local user should own nothing in an image.
    """
    status = os.lstat(path)
    if stat.S_IFMT(status.st_mode) not in _MEMBER_TYPES:
        return
    info = _describe_file(path, name, status)
    if keep_owner:
        info.uid = status.st_uid
        info.gid = status.st_gid

    if info.isreg() and status.st_nlink > 1 and status.st_ino:  # some file systems have no inode numbers
        first_name = hard_links.setdefault((status.st_dev, status.st_ino), info.name)
        if first_name != info.name:
            info.type = tarfile.LNKTYPE
            info.linkname = first_name
            info.size = 0
    yield from _entry_chunks(path, info)


def _describe_file(path: str, name: str, status: os.stat_result) -> tarfile.TarInfo:
    """Replace `TarFile.gettarinfo`, which looks up user and group names that daemons ignore."""
    info = tarfile.TarInfo(to_posix_path(name).lstrip("/"))
    info.type = _MEMBER_TYPES[stat.S_IFMT(status.st_mode)]
    info.mode = archive_permissions(status.st_mode)
    info.mtime = int(status.st_mtime)  # as in Docker's client; a fraction would cost an extra header
    if info.isreg():
        info.size = status.st_size
    elif info.issym():
        info.linkname = os.readlink(path)
    elif sys.platform != "win32" and info.isdev():
        info.devmajor = os.major(status.st_rdev)
        info.devminor = os.minor(status.st_rdev)
    return info


def _entry_chunks(path: str, info: tarfile.TarInfo) -> Iterator[bytes]:
    if not info.isreg():
        yield info.tobuf(tarfile.PAX_FORMAT)
        return
    with open(path, "rb", buffering=0, opener=open_scanned_file) as file:
        segments = sparse_files.find_data_segments(file.fileno(), info.size)
        yield info.tobuf(tarfile.PAX_FORMAT) if segments is None else _sparse_header(info, segments)
        for offset, length in [(0, info.size)] if segments is None else segments:
            yield from _read_range(path, file.fileno(), offset, offset + length)
    yield bytes(-info.size % tarfile.BLOCKSIZE)


def _sparse_header(info: tarfile.TarInfo, segments: sparse_files.Segments) -> bytes:
    """Turn `info` into a sparse entry and return its header. Both Shoal's and Docker's daemons read this format."""
    sparse_map = sparse_files.encode_sparse_map(segments, info.size)
    info.pax_headers = sparse_files.sparse_pax_records(info.name, info.size)
    info.name, info.size = sparse_files.PLACEHOLDER_NAME, len(sparse_map) + sum(length for _, length in segments)
    return info.tobuf(tarfile.PAX_FORMAT) + sparse_map


def _read_range(path: str, fd: int, position: int, end: int) -> Iterator[bytes]:
    os.lseek(fd, position, os.SEEK_SET)
    while position < end:
        chunk = os.read(fd, min(end - position, CHUNK_SIZE))
        if not chunk:
            raise CliError(f"cannot read {path}: the file was truncated during the copy")
        position += len(chunk)
        yield chunk
