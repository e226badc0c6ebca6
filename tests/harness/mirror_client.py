"""Sends a directory to a mirror (worker/builder/files/mirror.py): a listing, followed by only the contents that the mirror lacks."""

from __future__ import annotations

import os
import stat
import struct
import sys
import time
from collections.abc import Callable, Collection, Iterator, Mapping
from typing import Any

from cli.api.errors import CliError
from cli.build.directory import BuildContextDirectory
from common.fs.local_files import archive_permissions, is_mtime_reliable, open_scanned_file
from common.protocol.context_transfer import (
    ENTRY_HEADER,
    encode_transfer_chunk,
    encode_transfer_header,
    encode_transfer_record,
)

_STAMP = struct.Struct(">qQ")
_SECOND = 1_000_000_000
_CHUNK_SIZE = 1 << 18


class IncrementalBuildContext:
    """Lists the current contents of a context directory and uploads them. Raises CliError."""

    def __init__(self, directory: BuildContextDirectory) -> None:
        self._directory = directory
        self._paths: list[str] = []
        self._content_indexes: list[int] = []  # indexes of files with content
        self._hard_link_names: dict[tuple[int, int], str] = {}  # first name of each hard-linked inode
        self._listed_directories = {""}
        self._scan_time_ns = time.time_ns()
        self._listing = bytearray()
        hidden = directory.ignored_files_sent_to_builder()
        for path, name in directory.walk():
            try:
                self._add_parent_directories(name.rpartition("/")[0])
                if name not in hidden:
                    self._add_entry(path, name)
            except OSError as error:
                raise CliError(f"cannot read {path}: {error.strerror or error}") from None

    def _add_parent_directories(self, name: str) -> None:
        """Add any excluded parent directories of an included entry."""
        if name not in self._listed_directories:
            self._add_parent_directories(name.rpartition("/")[0])
            self._add_entry(os.path.join(self._directory.root, name), name)

    def _add_entry(self, path: str, name: str) -> None:
        status, link = os.lstat(path), ""
        mode = archive_permissions(status.st_mode)
        if stat.S_ISREG(mode):
            first = (
                self._hard_link_names.setdefault((status.st_dev, status.st_ino), name) if status.st_nlink > 1 else name
            )
            if first != name:
                link = first
            elif status.st_size:
                self._content_indexes.append(len(self._paths))
        elif stat.S_ISDIR(mode):
            self._listed_directories.add(name)
        elif stat.S_ISLNK(mode):
            link = os.readlink(path)
        self._paths.append(path)
        self._listing += encode_transfer_record(encode_file_listing_entry(name, mode, status, link, self._scan_time_ns))

    def sync(self, update: Callable[[bytes], Mapping[str, Any]]) -> str:
        """Pass transfers to `update` until the mirror is complete, and return its identity."""
        response = update(b"".join(self._encode_transfer(())))
        if "wanted" in response:
            response = update(b"".join(self._encode_transfer(response["wanted"])))
        if "wanted" in response:  # a prune changed the mirror, so send everything
            response = update(b"".join(self._encode_transfer(self._content_indexes)))
        return str(response["identity"])

    def _encode_transfer(self, indexes: Collection[int]) -> Iterator[bytes]:
        yield encode_transfer_header(bytes(self._listing), indexes)
        for index in indexes:
            path = self._paths[index]
            try:
                yield from _file_chunks(index, path)
            except OSError as error:
                raise CliError(f"cannot read {path}: {error.strerror or error}") from None


def encode_file_listing_entry(name: str, mode: int, status: os.stat_result, link: str, now: int) -> bytes:
    """Encode a listing entry.

    `link` is a symlink's target or an earlier hard link to the same file. `now` is a time in nanoseconds taken before the stat
    call. The stamp changes whenever the content may have changed. It uses ctime, which, unlike mtime, cannot be set back.
    Windows reports the creation time as ctime, so mtime is used there.
    """
    ctime, device = (status.st_mtime_ns, 0) if sys.platform == "win32" else (status.st_ctime_ns, status.st_rdev)
    stamp = _STAMP.pack(ctime, status.st_ino) if is_mtime_reliable(ctime, now) else os.urandom(_STAMP.size)
    header = ENTRY_HEADER.pack(mode, status.st_size, status.st_mtime_ns // _SECOND, device, stamp)
    return header + os.fsencode(f"{name}\0{link}")


def _file_chunks(index: int, path: str) -> Iterator[bytes]:
    """Yield a file's content in framed chunks.

    Since the scan, the file may have been replaced by a symlink or a FIFO, and it may keep growing.
    """
    with open(path, "rb", buffering=0, opener=open_scanned_file) as file:
        remaining = os.fstat(file.fileno()).st_size
        while remaining > 0 and (data := file.read(min(remaining, _CHUNK_SIZE))):
            remaining -= len(data)
            yield encode_transfer_chunk(index, data)
    yield encode_transfer_chunk(index, b"")
