"""Streams the files of a listing as a tar archive, in constant memory."""

from __future__ import annotations

import hashlib
import os
import tarfile
from collections.abc import Iterator

from common.errors import InvalidArgument
from common.fs.local_files import open_scanned_file
from common.projectfiles.listing import (
    CHUNK_SIZE,
    DIRECTORY,
    SYMLINK,
    FileEntry,
    Listing,
    format_digest,
    relative_name,
)


def stream_archive(source: str, listing: Listing) -> Iterator[bytes]:
    """Yield the archive of a listing of `source`. Blocking. Raises InvalidArgument if a file differs from its entry."""
    root = os.path.realpath(source)
    for name, entry in sorted(listing.items()):
        header = tarfile.TarInfo(name)
        header.mode = entry.mode
        if entry.kind == DIRECTORY:
            header.type = tarfile.DIRTYPE
            yield _encode_header(header)
        elif entry.kind == SYMLINK:
            header.type = tarfile.SYMTYPE
            header.linkname = entry.content
            yield _encode_header(header)
        elif not entry.size:  # it may be a mount point, in place of the project's file
            yield _encode_header(header)
        else:
            path = os.path.normpath(os.path.join(root, relative_name(name)))
            yield from _stream_file(path, header, entry)
    yield bytes(2 * tarfile.BLOCKSIZE)


def archive_size(listing: Listing) -> int:
    """Return the approximate size of the archive, for a progress bar."""
    return sum(entry.size + len(_padding(entry.size)) + tarfile.BLOCKSIZE for entry in listing.values())


def _stream_file(path: str, header: tarfile.TarInfo, entry: FileEntry) -> Iterator[bytes]:
    digest = hashlib.sha256()
    remaining = entry.size
    try:
        with open(path, "rb", buffering=0, opener=open_scanned_file) as file:
            header.size = entry.size
            header.mtime = int(os.fstat(file.fileno()).st_mtime)  # web servers derive cache validators from it
            yield _encode_header(header)
            while chunk := file.read(min(remaining, CHUNK_SIZE)):
                digest.update(chunk)
                remaining -= len(chunk)
                yield chunk
    except OSError as error:
        raise InvalidArgument(f"cannot read {path}: {error.strerror}") from None
    if remaining or format_digest(digest) != entry.content:
        raise InvalidArgument(f"{path} changed while it was being sent: stop the program that writes it, and try again")
    yield _padding(entry.size)


def _encode_header(header: tarfile.TarInfo) -> bytes:
    return header.tobuf(tarfile.PAX_FORMAT, "utf-8", "surrogateescape")


def _padding(size: int) -> bytes:
    return bytes(-size % tarfile.BLOCKSIZE)
