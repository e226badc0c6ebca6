"""A large folder as a build's context: the daemon keeps it from build to build, and gets a listing and the contents that it lacks."""

from __future__ import annotations

import os
import stat
import time
from collections.abc import Collection, Iterator, Mapping
from typing import Any

from cli.api.client import Client
from cli.api.errors import ApiError, CliError
from cli.api.response import Response
from cli.build.folder import ContextDirectory
from common.listing import BUILD_PATH, encode_chunk, encode_entry, encode_record, encode_transfer_header

# Up to these, an archive is as quick, and leaves nothing with the daemon.
_MAX_ARCHIVE_FILES, _MAX_ARCHIVE_BYTES = 200, 4 << 20
_CHUNK_SIZE = 1 << 18


class IncrementalContext:
    """The folder as it is now. Raises CliError."""

    def __init__(self, folder: ContextDirectory) -> None:
        self._directory = folder
        self._paths: list[str] = []
        self._content_indexes: list[int] = []  # numbers of the files that have one
        self._total_size = 0
        self._hard_link_names: dict[tuple[int, int], str] = {}  # of files with several
        self._listed_directories = {""}
        self._scan_time_ns = time.time_ns()
        self._listing = bytearray()
        unseen = folder.builder_only_names()
        for path, name in folder.walk():
            try:
                self._add_parent_directories(name.rpartition("/")[0])
                if name not in unseen:
                    self._add_entry(path, name)
            except OSError as error:
                raise CliError(f"cannot read {path}: {error.strerror or error}") from None

    @property
    def is_large(self) -> bool:
        return len(self._paths) > _MAX_ARCHIVE_FILES or self._total_size > _MAX_ARCHIVE_BYTES

    def _add_parent_directories(self, name: str) -> None:
        """An excluded folder of which something goes along, as unpacking an archive makes it."""
        if name not in self._listed_directories:
            self._add_parent_directories(name.rpartition("/")[0])
            self._add_entry(os.path.join(self._directory.root, name), name, stat.S_IFDIR | 0o755)

    def _add_entry(self, path: str, name: str, mode: int = 0) -> None:
        status, link = os.lstat(path), ""
        mode = mode or status.st_mode
        if stat.S_ISREG(mode):
            first = (
                self._hard_link_names.setdefault((status.st_dev, status.st_ino), name) if status.st_nlink > 1 else name
            )
            if first != name:
                link = first
            elif status.st_size:
                self._content_indexes.append(len(self._paths))
                self._total_size += min(status.st_size, 512 * status.st_blocks)  # an archive leaves holes out
        elif stat.S_ISDIR(mode):
            self._listed_directories.add(name)
        elif stat.S_ISLNK(mode):
            link = os.readlink(path)
        self._paths.append(path)
        self._listing += encode_record(encode_entry(name, mode, status, link, self._scan_time_ns))

    def start_build(self, client: Client, query: Mapping[str, Any], headers: Mapping[str, str]) -> Response | None:
        """Begin the build; None where the daemon keeps no folders. Raises CliError."""
        name = f"{self._directory.root} on {os.uname().nodename}"
        query = {**query, "folder": name.encode(errors="backslashreplace").decode()}

        def send(numbers: Collection[int]) -> Response:
            return client.stream("POST", BUILD_PATH, query=query, body=self._request_body(numbers), headers=headers)

        try:
            return send(())
        except ApiError as error:
            if error.status == 404:
                return None
            wanted = _missing_indexes(error)
        try:
            return send(sorted(set(wanted).intersection(self._content_indexes)))
        except ApiError as error:
            _missing_indexes(error)
        return send(self._content_indexes)  # another build or a prune came between the two

    def _request_body(self, numbers: Collection[int]) -> Iterator[bytes]:
        yield encode_record(self._directory.read_dockerfile()) + encode_transfer_header(bytes(self._listing), numbers)
        for number in numbers:
            path = self._paths[number]
            try:
                yield from _file_chunks(number, path)
            except OSError as error:
                raise CliError(f"cannot read {path}: {error.strerror or error}") from None


def _missing_indexes(error: ApiError) -> list[int]:
    """Raises the error where it is about something else."""
    if error.status != 409 or not isinstance(error.response_body, dict) or "Wanted" not in error.response_body:
        raise error
    return list(error.response_body["Wanted"])


def _file_chunks(number: int, path: str) -> Iterator[bytes]:
    """A link or a pipe may have taken the file's place since it was looked at, and it may grow for ever."""
    file = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC)
    try:
        left = os.fstat(file).st_size
        while left > 0 and (data := os.read(file, min(left, _CHUNK_SIZE))):
            left -= len(data)
            yield encode_chunk(number, data)
    finally:
        os.close(file)
    yield encode_chunk(number, b"")
