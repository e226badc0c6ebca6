"""Uploads large build contexts incrementally.

The daemon caches the directory between builds. The client sends a file listing, followed by only the contents that the daemon
lacks.
"""

from __future__ import annotations

import os
import stat
import time
from collections.abc import Collection, Iterator, Mapping
from socket import gethostname
from typing import Any

from cli.api.client import DaemonClient
from cli.api.errors import ApiError, CliError
from cli.api.response import DaemonResponse
from cli.build.directory import BuildContextDirectory
from common.fs.local_files import archive_permissions, open_scanned_file
from common.protocol.context_transfer import (
    BUILD_PATH,
    encode_file_listing_entry,
    encode_transfer_chunk,
    encode_transfer_header,
    encode_transfer_record,
)

# Up to these limits, a plain archive is just as fast and leaves nothing cached on the daemon.
_MAX_ARCHIVE_FILES, _MAX_ARCHIVE_BYTES = 200, 4 << 20
_CHUNK_SIZE = 1 << 18


class IncrementalBuildContext:
    """Lists the current contents of a context directory and uploads them. Raises CliError."""

    def __init__(self, directory: BuildContextDirectory) -> None:
        self._directory = directory
        self._paths: list[str] = []
        self._content_indexes: list[int] = []  # indexes of files with content
        self._total_size = 0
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

    @property
    def is_large(self) -> bool:
        return len(self._paths) > _MAX_ARCHIVE_FILES or self._total_size > _MAX_ARCHIVE_BYTES

    def _add_parent_directories(self, name: str) -> None:
        """Add any excluded parent directories of an included entry, as extracting an archive would."""
        if name not in self._listed_directories:
            self._add_parent_directories(name.rpartition("/")[0])
            self._add_entry(os.path.join(self._directory.root, name), name, stat.S_IFDIR | 0o755)

    def _add_entry(self, path: str, name: str, mode: int = 0) -> None:
        status, link = os.lstat(path), ""
        mode = mode or archive_permissions(status.st_mode)
        if stat.S_ISREG(mode):
            first = (
                self._hard_link_names.setdefault((status.st_dev, status.st_ino), name) if status.st_nlink > 1 else name
            )
            if first != name:
                link = first
            elif status.st_size:
                self._content_indexes.append(len(self._paths))
                allocated = 512 * getattr(status, "st_blocks", status.st_size)  # missing on Windows
                self._total_size += min(status.st_size, allocated)  # archives omit sparse holes
        elif stat.S_ISDIR(mode):
            self._listed_directories.add(name)
        elif stat.S_ISLNK(mode):
            link = os.readlink(path)
        self._paths.append(path)
        self._listing += encode_transfer_record(encode_file_listing_entry(name, mode, status, link, self._scan_time_ns))

    def start_build(
        self, client: DaemonClient, query: Mapping[str, Any], headers: Mapping[str, str]
    ) -> DaemonResponse | None:
        """Start the build, or return None if the daemon does not offer this user incremental contexts. Raises CliError."""
        name = f"{self._directory.root} on {gethostname()}"
        query = {**query, "folder": name.encode(errors="backslashreplace").decode()}

        def send(numbers: Collection[int]) -> DaemonResponse:
            return client.stream("POST", BUILD_PATH, query=query, body=self._request_body(numbers), headers=headers)

        try:
            return send(())
        except ApiError as error:
            if error.status in (403, 404):
                return None
            missing = _missing_indexes(error)
        try:
            return send(sorted(set(missing).intersection(self._content_indexes)))
        except ApiError as error:
            _missing_indexes(error)
        return send(self._content_indexes)  # another build or a prune changed the cache, so send everything

    def _request_body(self, indexes: Collection[int]) -> Iterator[bytes]:
        yield encode_transfer_record(self._directory.read_dockerfile()) + encode_transfer_header(
            bytes(self._listing), indexes
        )
        for index in indexes:
            path = self._paths[index]
            try:
                yield from _file_chunks(index, path)
            except OSError as error:
                raise CliError(f"cannot read {path}: {error.strerror or error}") from None


def _missing_indexes(error: ApiError) -> list[int]:
    """Return the indexes of the files that the daemon requests in a 409 response. Re-raise any other error."""
    if error.status != 409 or not isinstance(error.response_body, dict) or "Wanted" not in error.response_body:
        raise error
    return list(error.response_body["Wanted"])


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
