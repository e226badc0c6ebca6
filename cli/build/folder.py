"""A folder as a build's context: its files as a tar stream, without what its .dockerignore leaves out."""

from __future__ import annotations

import io
import os
import tarfile
from collections.abc import Iterator

from cli.api.errors import CliError
from cli.copy.pack import tar_member
from common.dockerignore import IgnoreMatcher, decode_dockerignore, parse_dockerignore
from common.errors import InvalidArgument

DOCKERIGNORE = ".dockerignore"
TAR_END = bytes(2 * tarfile.BLOCKSIZE)  # of an archive


class DockerfileNotFound(CliError):
    def __init__(self, path: str) -> None:
        super().__init__(f"unable to prepare context: cannot find the Dockerfile {path}: name it by -f")
        self.path = path


class ContextDirectory:
    """`dockerfile` is its path as given, from the current folder, None where the folder needs none; `text` its content where it lies
    nowhere.

    `name` is the Dockerfile's in the archive. One that lies elsewhere is added under a name of its own, which the .dockerignore
    of the archive then leaves out, so that no COPY meets it.
    """

    def __init__(self, path: str, dockerfile: str | None = "", text: bytes | None = None) -> None:
        self.root = os.path.realpath(path)
        self._external_dockerfile = text
        self.dockerfile_name = f".dockerfile.{os.urandom(8).hex()}"
        if dockerfile is None:
            self.dockerfile_name = ""
        elif text is None:
            self._locate_dockerfile(dockerfile)
        try:
            self._ignore_text = read_dockerignore(
                self.root, dockerfile or os.path.join(self.root, self.dockerfile_name)
            )
            self._ignore = IgnoreMatcher(parse_dockerignore(self._ignore_text))
        except InvalidArgument as error:
            raise CliError(error.message) from None

    def _locate_dockerfile(self, dockerfile: str) -> None:
        path = os.path.abspath(dockerfile) if dockerfile else self._default_dockerfile()
        if not os.path.isfile(path):
            raise DockerfileNotFound(path)
        inside = os.path.relpath(
            os.path.join(os.path.realpath(os.path.dirname(path)), os.path.basename(path)), self.root
        )
        if inside.startswith("../"):
            self._external_dockerfile = _read_file(path)
        else:
            self.dockerfile_name = inside

    def _default_dockerfile(self) -> str:
        """Docker takes a lower-case name too, where there is no other."""
        found = [os.path.join(self.root, name) for name in ("Dockerfile", "dockerfile")]
        return next((path for path in found if os.path.isfile(path)), found[0])

    def tar_members(self, below: str = "") -> Iterator[bytes]:
        """An archive in pieces, without its end; `below` stands before each name. Raises CliError for a file that cannot be read."""
        with tarfile.TarFile(fileobj=io.BytesIO(), mode="w") as archive:
            if self._external_dockerfile is not None:
                ignore = f"{self._ignore_text.rstrip()}\n{self.dockerfile_name}\n{DOCKERIGNORE}\n"
                yield _tar_file_entry(self.dockerfile_name, self._external_dockerfile)
                yield _tar_file_entry(DOCKERIGNORE, ignore.encode(errors="surrogateescape"))
            if below:
                yield _tar_directory_entry(below)
            for path, name in self.walk():
                try:
                    yield from tar_member(archive, path, below + name, owner=False)
                except OSError as error:
                    raise CliError(f"cannot read {path}: {error.strerror or error}") from None

    def read_dockerfile(self) -> bytes:
        """Its content. Raises CliError."""
        return (
            _read_file(os.path.join(self.root, self.dockerfile_name))
            if self._external_dockerfile is None
            else self._external_dockerfile
        )

    def walk(self) -> Iterator[tuple[str, str]]:
        """(path, name) of what goes along. An excluded folder does not, even where something in it does. Raises CliError."""
        return self._walk(self.root, "")

    def builder_only_names(self) -> list[str]:
        """Names of what goes along for the builder alone: it reads the folder's own .dockerignore, and hides them. Raises CliError."""
        path = os.path.join(self.root, DOCKERIGNORE)
        if self._external_dockerfile is not None or not os.path.isfile(path):
            return []
        try:
            return [
                *filter(
                    IgnoreMatcher(parse_dockerignore(decode_dockerignore(_read_file(path)))).excludes,
                    (self.dockerfile_name, DOCKERIGNORE),
                )
            ]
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
            kept = self._is_included(name)
            if kept:
                yield entry.path, name
            if entry.is_dir(follow_symlinks=False) and (kept or self._may_include_descendants(name)):
                yield from self._walk(entry.path, f"{name}/")

    def _is_included(self, name: str) -> bool:
        """The Dockerfile and the .dockerignore always go along: the builder reads them."""
        if name == DOCKERIGNORE and self.dockerfile_name:
            return self._external_dockerfile is None
        return name == self.dockerfile_name or not self._ignore.excludes(name)

    def _may_include_descendants(self, name: str) -> bool:
        return self.dockerfile_name.startswith(f"{name}/") or self._ignore.may_include_below(name)


def read_dockerignore(folder: str, dockerfile: str) -> str:
    """The text of the .dockerignore for a build in `folder`: the Dockerfile's own one goes before the folder's. Raises InvalidArgument."""
    for path in (f"{dockerfile}{DOCKERIGNORE}", os.path.join(folder, DOCKERIGNORE)):
        if os.path.isfile(path):
            return decode_dockerignore(_read_file(path))
    return ""


def single_file_archive(name: str, data: bytes) -> Iterator[bytes]:
    """An archive of one file."""
    yield _tar_file_entry(name, data) + TAR_END


def _tar_directory_entry(name: str) -> bytes:
    info = tarfile.TarInfo(name)
    info.type, info.mode = tarfile.DIRTYPE, 0o755
    return info.tobuf(tarfile.PAX_FORMAT)


def _tar_file_entry(name: str, data: bytes) -> bytes:
    info = tarfile.TarInfo(name)
    info.size, info.mode = len(data), 0o600
    return info.tobuf(tarfile.PAX_FORMAT) + data + bytes(-len(data) % tarfile.BLOCKSIZE)


def _read_file(path: str) -> bytes:
    try:
        with open(path, "rb") as file:
            return file.read()
    except OSError as error:
        raise CliError(f"cannot read {path}: {error.strerror or error}") from None
