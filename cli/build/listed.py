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
from cli.build.folder import Folder
from common.listing import PATH, describe, opening, piece, record

# Up to these, an archive is as quick, and leaves nothing with the daemon.
_FEW_FILES, _FEW_BYTES = 200, 4 << 20
_PIECE = 1 << 18


class Listed:
    """The folder as it is now. Raises CliError."""

    def __init__(self, folder: Folder) -> None:
        self._folder = folder
        self._paths: list[str] = []
        self._contents: list[int] = []  # numbers of the files that have one
        self._bytes = 0
        self._first_names: dict[tuple[int, int], str] = {}  # of files with several
        self._folders = {""}
        self._now = time.time_ns()
        self._listing = bytearray()
        unseen = folder.unseen()
        for path, name in folder.walk():
            try:
                self._imply(name.rpartition("/")[0])
                if name not in unseen:
                    self._add(path, name)
            except OSError as error:
                raise CliError(f"cannot read {path}: {error.strerror or error}") from None

    @property
    def is_large(self) -> bool:
        return len(self._paths) > _FEW_FILES or self._bytes > _FEW_BYTES

    def _imply(self, name: str) -> None:
        """An excluded folder of which something goes along, as unpacking an archive makes it."""
        if name not in self._folders:
            self._imply(name.rpartition("/")[0])
            self._add(os.path.join(self._folder.top, name), name, stat.S_IFDIR | 0o755)

    def _add(self, path: str, name: str, mode: int = 0) -> None:
        status, link = os.lstat(path), ""
        mode = mode or status.st_mode
        if stat.S_ISREG(mode):
            first = self._first_names.setdefault((status.st_dev, status.st_ino), name) if status.st_nlink > 1 else name
            if first != name:
                link = first
            elif status.st_size:
                self._contents.append(len(self._paths))
                self._bytes += min(status.st_size, 512 * status.st_blocks)  # an archive leaves holes out
        elif stat.S_ISDIR(mode):
            self._folders.add(name)
        elif stat.S_ISLNK(mode):
            link = os.readlink(path)
        self._paths.append(path)
        self._listing += record(describe(name, mode, status, link, self._now))

    def post(self, client: Client, query: Mapping[str, Any], headers: Mapping[str, str]) -> Response | None:
        """Begin the build; None where the daemon keeps no folders. Raises CliError."""
        name = f"{self._folder.top} on {os.uname().nodename}"
        query = {**query, "folder": name.encode(errors="backslashreplace").decode()}

        def send(numbers: Collection[int]) -> Response:
            return client.stream("POST", PATH, query=query, body=self._body(numbers), headers=headers)

        try:
            return send(())
        except ApiError as error:
            if error.status == 404:
                return None
            wanted = _wanted(error)
        try:
            return send(sorted(set(wanted).intersection(self._contents)))
        except ApiError as error:
            _wanted(error)
        return send(self._contents)  # another build or a prune came between the two

    def _body(self, numbers: Collection[int]) -> Iterator[bytes]:
        yield record(self._folder.dockerfile()) + opening(bytes(self._listing), numbers)
        for number in numbers:
            path = self._paths[number]
            try:
                yield from _pieces(number, path)
            except OSError as error:
                raise CliError(f"cannot read {path}: {error.strerror or error}") from None


def _wanted(error: ApiError) -> list[int]:
    """Raises the error where it is about something else."""
    if error.status != 409 or not isinstance(error.answer, dict) or "Wanted" not in error.answer:
        raise error
    return list(error.answer["Wanted"])


def _pieces(number: int, path: str) -> Iterator[bytes]:
    """A link or a pipe may have taken the file's place since it was looked at, and it may grow for ever."""
    file = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC)
    try:
        left = os.fstat(file).st_size
        while left > 0 and (data := os.read(file, min(left, _PIECE))):
            left -= len(data)
            yield piece(number, data)
    finally:
        os.close(file)
    yield piece(number, b"")
