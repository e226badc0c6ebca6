"""Streams local files as a tar archive without holding them in memory."""

from __future__ import annotations

import io
import os
import stat
import tarfile
from collections.abc import Iterable, Iterator

from cli.api.errors import CliError
from common.fs import sparse_files
from common.fs.local_files import archive_permissions, open_scanned_file

CHUNK_SIZE = 256 * 1024


def pack_tar(source: str, name: str) -> Iterator[bytes]:
    """Yield the archive of a file or directory, renaming its root to `name`. An empty `name` copies only the contents."""
    return pack_members(_walk(source, name or "."))


def pack_members(members: Iterable[tuple[str, str]]) -> Iterator[bytes]:
    """Yield the archive of the given (local path, name in the archive) pairs."""
    with tarfile.TarFile(fileobj=io.BytesIO(), mode="w") as archive:
        for path, member_name in members:
            try:
                yield from tar_member(archive, path, member_name)
            except OSError as error:
                raise CliError(f"cannot read {path}: {error.strerror or error}") from None
    yield bytes(2 * tarfile.BLOCKSIZE)


def _walk(source: str, name: str) -> Iterator[tuple[str, str]]:
    yield source, name
    if os.path.isdir(source) and not os.path.islink(source):
        with os.scandir(source) as entries:
            children = sorted(entry.name for entry in entries)
        for child in children:
            yield from _walk(os.path.join(source, child), f"{name}/{child}")


def tar_member(archive: tarfile.TarFile, path: str, name: str, *, keep_owner: bool = True) -> Iterator[bytes]:
    """Yield the tar entry of one file, or nothing for a socket. `archive` tracks hard links. Raises OSError.
    Without `keep_owner`, the entry belongs to root and its mtime is truncated to seconds, as in Docker's client. The local user should
    own nothing in an image, and a fractional mtime would cost an extra header per file.
    """
    if stat.S_ISSOCK(os.lstat(path).st_mode):
        return
    info = archive.gettarinfo(path, name)
    info.mode = archive_permissions(info.mode)
    if not keep_owner:
        info.uid, info.gid, info.uname, info.gname = 0, 0, "", ""
        info.mtime = int(info.mtime)
    yield from _entry_chunks(path, info)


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
