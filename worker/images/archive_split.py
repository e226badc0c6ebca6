"""Splits the outer archive of `docker load` into numbered files and returns an index of them.

Member names are never used as paths. Runs in child processes.
"""

from __future__ import annotations

import errno
import posixpath
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from common.errors import InvalidArgument, TooLarge
from common.limits import MAX_ARCHIVE_MEMBERS
from worker.images.chunk_sinks import StreamDigest, write_blob
from worker.images.tar.compression import decompress, read_magic
from worker.images.tar.tarformat import FILE, HARD_LINK, SYMLINK, TarEntry
from worker.images.tar.tarread import DataReader, TarByteReader, read_tar_entries


def split_archive_into_files(chunks: Iterator[bytes], directory: Path, max_bytes: int) -> dict[str, Any]:
    """Write the members into the existing `directory` and return {"files": {name: {"file", "size", "digest"}}, "links": {name: target}}."""
    files: dict[str, dict[str, Any]] = {}
    size = 0
    links: dict[str, str] = {}
    plain = decompress(read_magic(chunks), chunks)
    for number, (entry, data) in enumerate(read_tar_entries(TarByteReader(plain))):
        if number >= MAX_ARCHIVE_MEMBERS:
            raise TooLarge(f"invalid image archive: more than {MAX_ARCHIVE_MEMBERS} members")
        size += entry.size
        if size > max_bytes:
            raise OSError(errno.ENOSPC, "not enough free space to extract the archive")
        name = _normalize_name(entry.name)
        if entry.type == FILE:
            files[name] = _write_member(directory / str(number), entry, data)
        elif entry.type in (HARD_LINK, SYMLINK):
            base = posixpath.dirname(name) if entry.type == SYMLINK else ""
            links[name] = _normalize_name(posixpath.join(base, entry.link))
    if not files:
        raise InvalidArgument("invalid image archive: it contains no files")
    return {"files": files, "links": links}


def _normalize_name(name: str) -> str:
    return posixpath.normpath(name).lstrip("/")


def _write_member(path: Path, entry: TarEntry, data: DataReader) -> dict[str, Any]:
    hashed = StreamDigest()
    with write_blob(path, hashed) as write:
        for view in data():
            write(view)
    return {"file": path.name, "size": entry.size, "digest": hashed.digest}
