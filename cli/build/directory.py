"""Packs a directory into a build context, honoring its .dockerignore."""

from __future__ import annotations

import os
import tarfile
from collections.abc import Callable, Iterator

from cli.api.errors import CliError
from cli.copy.pack import HardLinks, tar_member
from common.errors import InvalidArgument
from common.fs.dockerignore import IgnoreMatcher, decode_dockerignore, parse_dockerignore
from common.fs.local_files import to_posix_path

DOCKERIGNORE = ".dockerignore"
TAR_END = bytes(2 * tarfile.BLOCKSIZE)  # tar end-of-archive marker


class DockerfileNotFound(CliError):
    def __init__(self, path: str) -> None:
        super().__init__(f"unable to prepare context: Dockerfile {path} not found: specify one with -f")
        self.path = path


class BuildContextDirectory:
    """Represents a local directory that is used as a build context.

    `dockerfile` is a path relative to the working directory, or None if the context needs no Dockerfile. `text` is the content of
    an inline Dockerfile.

    `dockerfile_name` is the Dockerfile's name in the archive. A Dockerfile from outside the directory is added under a random
    name, which is also appended to the archive's .dockerignore so that COPY never picks it up.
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
        relative = os.path.relpath(
            os.path.join(os.path.realpath(os.path.dirname(path)), os.path.basename(path)), self.root
        )
        relative = to_posix_path(relative)
        if relative.startswith("../"):
            self._external_dockerfile = _read_file(path)
        else:
            self.dockerfile_name = relative

    def _default_dockerfile(self) -> str:
        """Return the default Dockerfile path. Like Docker, fall back to the lowercase name."""
        candidates = [os.path.join(self.root, name) for name in ("Dockerfile", "dockerfile")]
        return next((path for path in candidates if os.path.isfile(path)), candidates[0])

    def tar_members(self, prefix: str = "") -> Iterator[bytes]:
        """Yield the tar stream without its end marker, prefixing each name with `prefix`. Raises CliError if a file is unreadable."""
        hard_links: HardLinks = {}
        if self._external_dockerfile is not None:
            ignore = f"{self._ignore_text.rstrip()}\n{self.dockerfile_name}\n{DOCKERIGNORE}\n"
            yield _tar_file_entry(self.dockerfile_name, self._external_dockerfile)
            yield _tar_file_entry(DOCKERIGNORE, ignore.encode(errors="surrogateescape"))
        if prefix:
            yield _tar_directory_entry(prefix)
        for path, name in self._walk_with_parents():
            try:
                yield from tar_member(hard_links, path, prefix + name, keep_owner=False)
            except OSError as error:
                raise CliError(f"cannot read {path}: {error.strerror or error}") from None

    def _walk_with_parents(self) -> Iterator[tuple[str, str]]:
        """Also yield the excluded directories that have included contents, whose modes BuildKit keeps."""
        listed = {""}

        def list_with_parents(path: str, name: str) -> Iterator[tuple[str, str]]:
            parent = name.rpartition("/")[0]
            if parent not in listed:
                yield from list_with_parents(os.path.dirname(path), parent)
            listed.add(name)
            yield path, name

        for path, name in self.walk():
            yield from list_with_parents(path, name)

    def read_dockerfile(self) -> bytes:
        return (
            _read_file(os.path.join(self.root, self.dockerfile_name))
            if self._external_dockerfile is None
            else self._external_dockerfile
        )

    def walk(self, is_needed: Callable[[str], bool] | None = None) -> Iterator[tuple[str, str]]:
        """Yield (path, archive name) for each included entry. Raises CliError.

        An excluded directory is omitted even if some of its contents are included. A name that `is_needed` rejects is skipped with
        all its contents.
        """
        return self._walk(self.root, "", is_needed)

    def ignored_files_sent_to_builder(self) -> list[str]:
        """Return the files that .dockerignore excludes but that are sent anyway, because the builder reads them.

        Raises CliError.
        """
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

    def _walk(self, directory: str, prefix: str, is_needed: Callable[[str], bool] | None) -> Iterator[tuple[str, str]]:
        try:
            with os.scandir(directory) as scan:
                entries = sorted(scan, key=lambda entry: entry.name)
        except OSError as error:
            raise CliError(f"cannot read {directory}: {error.strerror or error}") from None
        for entry in entries:
            name = prefix + entry.name
            if is_needed and not is_needed(name):
                continue
            included = self._is_included(name)
            if included:
                yield entry.path, name
            if entry.is_dir(follow_symlinks=False) and (included or self._may_include_descendants(name)):
                yield from self._walk(entry.path, f"{name}/", is_needed)

    def _is_included(self, name: str) -> bool:
        """Return whether an entry is sent. The builder reads the Dockerfile and .dockerignore, so both are always sent."""
        if name == DOCKERIGNORE and self.dockerfile_name:
            return self._external_dockerfile is None
        return name == self.dockerfile_name or not self._ignore.excludes(name)

    def _may_include_descendants(self, name: str) -> bool:
        return self.dockerfile_name.startswith(f"{name}/") or self._ignore.may_include_below(name)


def read_dockerignore(directory: str, dockerfile: str) -> str:
    """Return the text of the .dockerignore, preferring the Dockerfile-specific file to the directory's. Raises InvalidArgument."""
    for path in (f"{dockerfile}{DOCKERIGNORE}", os.path.join(directory, DOCKERIGNORE)):
        if os.path.isfile(path):
            return decode_dockerignore(_read_file(path))
    return ""


def single_file_archive(name: str, data: bytes) -> Iterator[bytes]:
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
