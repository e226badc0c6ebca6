"""A folder as a build's context: its files as a tar stream, without what its .dockerignore leaves out."""

from __future__ import annotations

import io
import os
import tarfile
from collections.abc import Iterator

from cli.api.errors import CliError
from cli.copy.pack import member
from common.dockerignore import Ignore, decoded, read_lines
from common.errors import InvalidArgument

IGNORE = ".dockerignore"
END = bytes(2 * tarfile.BLOCKSIZE)  # of an archive


class NoDockerfile(CliError):
    def __init__(self, path: str) -> None:
        super().__init__(f"unable to prepare context: cannot find the Dockerfile {path}: name it by -f")
        self.path = path


class Folder:
    """`dockerfile` is its path as given, from the current folder, None where the folder needs none; `text` its content where it lies
    nowhere.

    `name` is the Dockerfile's in the archive. One that lies elsewhere is added under a name of its own, which the .dockerignore
    of the archive then leaves out, so that no COPY meets it.
    """

    def __init__(self, path: str, dockerfile: str | None = "", text: bytes | None = None) -> None:
        self.top = os.path.realpath(path)
        self._added = text
        self.name = f".dockerfile.{os.urandom(8).hex()}"
        if dockerfile is None:
            self.name = ""
        elif text is None:
            self._place(dockerfile)
        try:
            self._ignore_text = read_ignore(self.top, dockerfile or os.path.join(self.top, self.name))
            self._ignore = Ignore(read_lines(self._ignore_text))
        except InvalidArgument as error:
            raise CliError(error.message) from None

    def _place(self, dockerfile: str) -> None:
        path = os.path.abspath(dockerfile) if dockerfile else self._default()
        if not os.path.isfile(path):
            raise NoDockerfile(path)
        inside = os.path.relpath(
            os.path.join(os.path.realpath(os.path.dirname(path)), os.path.basename(path)), self.top
        )
        if inside.startswith("../"):
            self._added = _read(path)
        else:
            self.name = inside

    def _default(self) -> str:
        """Docker takes a lower-case name too, where there is no other."""
        found = [os.path.join(self.top, name) for name in ("Dockerfile", "dockerfile")]
        return next((path for path in found if os.path.isfile(path)), found[0])

    def members(self, below: str = "") -> Iterator[bytes]:
        """An archive in pieces, without its end; `below` stands before each name. Raises CliError for a file that cannot be read."""
        with tarfile.TarFile(fileobj=io.BytesIO(), mode="w") as archive:
            if self._added is not None:
                ignore = f"{self._ignore_text.rstrip()}\n{self.name}\n{IGNORE}\n"
                yield _file(self.name, self._added)
                yield _file(IGNORE, ignore.encode(errors="surrogateescape"))
            if below:
                yield _folder(below)
            for path, name in self.walk():
                try:
                    yield from member(archive, path, below + name, owner=False)
                except OSError as error:
                    raise CliError(f"cannot read {path}: {error.strerror or error}") from None

    def dockerfile(self) -> bytes:
        """Its content. Raises CliError."""
        return _read(os.path.join(self.top, self.name)) if self._added is None else self._added

    def walk(self) -> Iterator[tuple[str, str]]:
        """(path, name) of what goes along. An excluded folder does not, even where something in it does. Raises CliError."""
        return self._walk(self.top, "")

    def unseen(self) -> list[str]:
        """Names of what goes along for the builder alone: it reads the folder's own .dockerignore, and hides them. Raises CliError."""
        path = os.path.join(self.top, IGNORE)
        if self._added is not None or not os.path.isfile(path):
            return []
        try:
            return [*filter(Ignore(read_lines(decoded(_read(path)))).excludes, (self.name, IGNORE))]
        except InvalidArgument as error:
            raise CliError(error.message) from None

    def _walk(self, folder: str, below: str) -> Iterator[tuple[str, str]]:
        """(path, name) of what goes along, folders before what is in them."""
        try:
            with os.scandir(folder) as found:
                entries = sorted(found, key=lambda entry: entry.name)
        except OSError as error:
            raise CliError(f"cannot read {folder}: {error.strerror or error}") from None
        for entry in entries:
            name = below + entry.name
            kept = self._keeps(name)
            if kept:
                yield entry.path, name
            if entry.is_dir(follow_symlinks=False) and (kept or self._may_keep_below(name)):
                yield from self._walk(entry.path, f"{name}/")

    def _keeps(self, name: str) -> bool:
        """The Dockerfile and the .dockerignore always go along: the builder reads them."""
        if name == IGNORE and self.name:
            return self._added is None
        return name == self.name or not self._ignore.excludes(name)

    def _may_keep_below(self, name: str) -> bool:
        return self.name.startswith(f"{name}/") or self._ignore.may_take_back_below(name)


def read_ignore(folder: str, dockerfile: str) -> str:
    """The text of the .dockerignore for a build in `folder`: the Dockerfile's own one goes before the folder's. Raises InvalidArgument."""
    for path in (f"{dockerfile}{IGNORE}", os.path.join(folder, IGNORE)):
        if os.path.isfile(path):
            return decoded(_read(path))
    return ""


def single(name: str, data: bytes) -> Iterator[bytes]:
    """An archive of one file."""
    yield _file(name, data) + END


def _folder(name: str) -> bytes:
    info = tarfile.TarInfo(name)
    info.type, info.mode = tarfile.DIRTYPE, 0o755
    return info.tobuf(tarfile.PAX_FORMAT)


def _file(name: str, data: bytes) -> bytes:
    info = tarfile.TarInfo(name)
    info.size, info.mode = len(data), 0o600
    return info.tobuf(tarfile.PAX_FORMAT) + data + bytes(-len(data) % tarfile.BLOCKSIZE)


def _read(path: str) -> bytes:
    try:
        with open(path, "rb") as file:
            return file.read()
    except OSError as error:
        raise CliError(f"cannot read {path}: {error.strerror or error}") from None
