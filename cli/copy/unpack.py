"""Extracts a container's tar stream locally without escaping the destination directory.

The archive is untrusted: no member may be written through a symlink that points outside, and no hard link may point outside.
Symlinks themselves are created unchanged.
"""

from __future__ import annotations

import io
import os
import sys
import tarfile
from collections.abc import Callable, Iterator
from contextlib import suppress

from cli.api.errors import CliError
from cli.copy.paths import CopyDestination

_COPY_SIZE = 256 * 1024


class _ChunkReader(io.RawIOBase):
    """Exposes an iterator of byte chunks as a file that seeks only forward. tarfile's own stream mode copies far more."""

    def __init__(self, chunks: Iterator[bytes]) -> None:
        self._chunks = chunks
        self._chunk = io.BytesIO()
        self._position = 0

    def read(self, size: int = -1) -> bytes:
        if size < 0:
            raise tarfile.ReadError("negative size")
        parts = [self._chunk.read(size)]
        missing = size - len(parts[0])
        while missing and (chunk := next(self._chunks, b"")):
            self._chunk = io.BytesIO(chunk)
            parts.append(self._chunk.read(missing))
            missing -= len(parts[-1])
        self._position += size - missing
        return b"".join(parts)

    def tell(self) -> int:
        return self._position

    def seek(self, offset: int, _whence: int = os.SEEK_SET) -> int:
        if offset < self._position:
            raise tarfile.StreamError("seeking backwards is not allowed")
        while offset > self._position and self.read(min(offset - self._position, _COPY_SIZE)):
            pass
        return self._position


def extract_tar(
    chunks: Iterator[bytes],
    dest: CopyDestination,
    *,
    owners: bool = False,
    has_root: bool = True,
    select: Callable[[tarfile.TarInfo], bool] = lambda member: True,
) -> None:
    """Extract the selected members of an archive, renaming its root to the destination's name. `owners` preserves user and group IDs.

    Without `has_root`, the members' names do not start with a common root.
    """
    if not os.path.isdir(dest.directory):
        raise CliError(f"directory {dest.directory} does not exist")
    try:
        with tarfile.TarFile(fileobj=_ChunkReader(chunks), copybufsize=_COPY_SIZE) as archive:
            _TarExtractor(archive, dest, owners, has_root).run(select)
    except tarfile.TarError as error:
        raise CliError(f"invalid archive from the container: {error}") from None
    except OSError as error:
        raise CliError(f"cannot write {error.filename or dest.directory}: {error.strerror or error}") from None


class _TarExtractor:
    def __init__(self, archive: tarfile.TarFile, dest: CopyDestination, owners: bool, has_root: bool) -> None:
        self._archive = archive
        self._root = os.path.realpath(dest.directory)
        self._name = dest.name
        self._root_components = 1 if has_root else 0
        self._preserve_owners = owners
        self._directories: list[tarfile.TarInfo] = []
        self._checked_directory = ""  # is inside the root, at least until the next link is created
        archive.extraction_filter = staticmethod(lambda member, _: member)
        if not owners:
            archive.chown = lambda *_: None  # type: ignore[method-assign] # tarfile lets its steps be replaced

    def run(self, select: Callable[[tarfile.TarInfo], bool]) -> None:
        for member in filter(select, self._archive):
            member.name = self._destination_name(member.name)
            if member.islnk():
                member.linkname = self._destination_name(member.linkname)
            if member.name:  # the root has no name if only its contents are copied
                self._extract(member)
        for directory in reversed(self._directories):
            self._set_directory_metadata(directory)

    def _destination_name(self, name: str) -> str:
        """Replace the archive's root with the destination name."""
        parts = [part for part in name.split("/")[self._root_components :] if part not in ("", ".")]
        if ".." in parts or name.startswith("/"):
            raise CliError(f"unsafe archive from the container: {name!r} is outside the destination directory")
        return "/".join([self._name, *parts] if self._name else parts)

    def _extract(self, member: tarfile.TarInfo) -> None:
        target = os.path.join(self._root, member.name)
        directory = os.path.dirname(target)
        if directory != self._checked_directory:
            self._check_within_root(directory, member.name)
        self._checked_directory = directory if member.isreg() else ""

        if member.isdev() and not member.isfifo():
            raise CliError(f"cannot copy {member.name}: device files are not supported")
        if member.isdir():
            self._make_directory(target, member)
            return
        if member.islnk():
            self._check_within_root(os.path.join(self._root, member.linkname), member.name)
        if os.path.isdir(target) and not os.path.islink(target):
            raise CliError(f"cannot overwrite directory {target} with a file")
        self._extract_atomically(member, target)

    def _extract_atomically(self, member: tarfile.TarInfo, target: str) -> None:
        """Write the member under a temporary name first, so that an interrupted copy leaves an existing file intact."""
        member.name = os.path.join(os.path.dirname(member.name), f".shoal-partial-{os.urandom(8).hex()}")
        partial_path = os.path.join(self._root, member.name)
        try:
            self._archive.extract(member, self._root, numeric_owner=True)
            os.replace(partial_path, target)
        except OSError as error:
            error.filename = target
            raise
        finally:
            with suppress(FileNotFoundError):
                os.unlink(partial_path)

    def _make_directory(self, target: str, member: tarfile.TarInfo) -> None:
        if os.path.islink(target) or (os.path.exists(target) and not os.path.isdir(target)):
            raise CliError(f"cannot overwrite non-directory {target} with a directory")
        os.makedirs(target, mode=0o700, exist_ok=True)
        self._directories.append(member)

    def _set_directory_metadata(self, member: tarfile.TarInfo) -> None:
        """Set a directory's permissions and times, after its contents have been extracted."""
        target = os.path.join(self._root, member.name)
        self._check_within_root(target, member.name)
        if sys.platform != "win32" and self._preserve_owners:
            os.chown(target, member.uid, member.gid)
        os.chmod(target, member.mode & 0o7777)
        os.utime(target, (member.mtime, member.mtime))

    def _check_within_root(self, path: str, name: str) -> None:
        real = os.path.realpath(path)
        if real != self._root and not real.startswith(os.path.join(self._root, "")):
            raise CliError(f"unsafe archive from the container: {name!r} escapes {self._root} through a link")
