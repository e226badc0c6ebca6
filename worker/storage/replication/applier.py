"""Applies replication steps to a replica's directory. Replaying a whole pass after a crash is safe.

Paths come from another node and symlinks come from containers, so neither is allowed to escape the directory.
"""

from __future__ import annotations

import errno
import os
import shutil
import stat
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO

from common.errors import ShoalError
from worker.runtime.syscalls import open_without_symlinks, punch_hole
from worker.storage.replication import steps
from worker.storage.replication.manifest import FileManifestEntry
from worker.storage.replication.steps import (
    CreatePathStep,
    PunchHoleStep,
    RemovePathStep,
    SetMetadataStep,
    WriteFileDataStep,
)
from worker.storage.replication.walk import SELINUX_XATTR

_DIRECTORY_FLAGS = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW
_WRITE_FLAGS = os.O_RDWR | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC
_CHUNK_SIZE = 1 << 20
_MISSING_PATH_ERRNOS = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP)


class ReplicationStepApplier:
    """Applies steps beneath the directory descriptor `root_fd`. Use it as a context manager."""

    def __init__(self, root_fd: int) -> None:
        self._root_fd = root_fd
        self._cached_directory: tuple[bytes, int] = b"", root_fd  # most recently opened directory
        self._cached_file: tuple[bytes, int] | None = None

    def __enter__(self) -> ReplicationStepApplier:
        return self

    def __exit__(self, *_: object) -> None:
        self._close_file()
        self._close_directory()

    def apply(self, segments: Iterable[Path]) -> None:
        for segment in segments:
            for step, data in steps.read_replication_steps(segment):
                match step:
                    case RemovePathStep(path=path):
                        self.remove(path)
                    case CreatePathStep(entry=entry, recreate=recreate):
                        self.create(entry, recreate=recreate)
                    case WriteFileDataStep(path=path, offset=offset, length=length):
                        self._write(path, offset, length, data)
                    case PunchHoleStep(path=path, offset=offset, length=length):
                        self._zero_range(path, offset, length)
                    case SetMetadataStep(entry=entry):
                        self.set_metadata(entry)

    # -- path resolution

    def _resolve_parent(self, path: bytes) -> tuple[int, bytes]:
        """Return a descriptor of the parent directory of `path`, and its base name."""
        parent, _, name = path.rpartition(b"/")
        if self._cached_directory[0] != parent:
            self._close_directory()
            self._cached_directory = (
                parent,
                open_without_symlinks(self._root_fd, os.fsdecode(parent) or ".", _DIRECTORY_FLAGS),
            )
        return self._cached_directory[1], name or b"."

    def open_file(self, path: bytes) -> int:
        if self._cached_file is None or self._cached_file[0] != path:
            self._close_file()
            dir_fd, name = self._resolve_parent(path)
            self._cached_file = path, os.open(name, _WRITE_FLAGS, dir_fd=dir_fd)
        return self._cached_file[1]

    def _close_file(self) -> None:
        if self._cached_file is not None:
            os.close(self._cached_file[1])
            self._cached_file = None

    def _close_directory(self) -> None:
        if self._cached_directory[1] != self._root_fd:
            os.close(self._cached_directory[1])
        self._cached_directory = b"", self._root_fd

    # -- steps

    def remove(self, path: bytes) -> None:
        self._close_file()
        try:
            dir_fd, name = self._resolve_parent(path)
            if stat.S_ISDIR(os.stat(name, dir_fd=dir_fd, follow_symlinks=False).st_mode):
                shutil.rmtree(name, dir_fd=dir_fd)
            else:
                os.unlink(name, dir_fd=dir_fd)
        except OSError as error:
            if error.errno not in _MISSING_PATH_ERRNOS:
                raise

    def create(self, entry: FileManifestEntry, *, recreate: bool) -> None:
        if not entry.path:
            return
        dir_fd, name = self._resolve_parent(entry.path)
        with suppress(FileNotFoundError):
            existing = os.stat(name, dir_fd=dir_fd, follow_symlinks=False)
            if not recreate and self._matches_entry(entry, existing, dir_fd, name):
                return
            self.remove(entry.path)
        dir_fd, name = self._resolve_parent(entry.path)
        if entry.hardlink_source:
            source_fd, source = self._resolve_hardlink_source(entry)
            try:
                os.link(source, name, src_dir_fd=source_fd, dst_dir_fd=dir_fd, follow_symlinks=False)
            finally:
                os.close(source_fd)
        elif entry.is_directory:
            os.mkdir(name, 0o700, dir_fd=dir_fd)
        elif entry.is_file:
            os.close(os.open(name, _WRITE_FLAGS | os.O_CREAT | os.O_EXCL, 0o600, dir_fd=dir_fd))
        elif stat.S_ISLNK(entry.mode):
            os.symlink(entry.target, name, dir_fd=dir_fd)
        else:
            os.mknod(name, entry.file_type | 0o600, entry.device, dir_fd=dir_fd)

    def _matches_entry(self, entry: FileManifestEntry, existing: os.stat_result, dir_fd: int, name: bytes) -> bool:
        if stat.S_IFMT(existing.st_mode) != entry.file_type:
            return False
        if entry.hardlink_source:
            source_fd, source = self._resolve_hardlink_source(entry)
            try:
                return os.path.samestat(existing, os.stat(source, dir_fd=source_fd, follow_symlinks=False))
            finally:
                os.close(source_fd)
        if stat.S_ISLNK(entry.mode):
            return os.readlink(name, dir_fd=dir_fd) == entry.target
        return entry.is_directory or entry.is_file or existing.st_rdev == entry.device

    def _resolve_hardlink_source(self, entry: FileManifestEntry) -> tuple[int, bytes]:
        parent, _, name = entry.hardlink_source.rpartition(b"/")
        return open_without_symlinks(self._root_fd, os.fsdecode(parent) or ".", _DIRECTORY_FLAGS), name

    def _write(self, path: bytes, offset: int, length: int, data: BinaryIO) -> None:
        fd = self.open_file(path)
        while length:
            chunk = data.read(min(length, _CHUNK_SIZE))
            if not chunk:
                raise ShoalError(f"replication segment is truncated in the data of {os.fsdecode(path)!r}")
            view = memoryview(chunk)
            while view:
                written = os.pwrite(fd, view, offset)
                view, offset, length = view[written:], offset + written, length - written

    def _zero_range(self, path: bytes, offset: int, length: int) -> None:
        """Zero a byte range. Anything past the end of the file is skipped, because a later step sets the size."""
        fd = self.open_file(path)
        length = min(length, os.fstat(fd).st_size - offset)
        if length <= 0:
            return
        try:
            punch_hole(fd, offset, length)
        except OSError as error:
            if error.errno != errno.EOPNOTSUPP:
                raise
            for start in range(offset, offset + length, _CHUNK_SIZE):
                os.pwrite(fd, bytes(min(_CHUNK_SIZE, offset + length - start)), start)

    def set_metadata(self, entry: FileManifestEntry) -> None:
        if entry.is_file:
            os.ftruncate(self.open_file(entry.path), entry.size)
        dir_fd, name = self._resolve_parent(entry.path)
        os.chown(name, entry.uid, entry.gid, dir_fd=dir_fd, follow_symlinks=False)
        if not stat.S_ISLNK(entry.mode):
            os.chmod(name, stat.S_IMODE(entry.mode), dir_fd=dir_fd)
        _set_xattrs(b"/proc/self/fd/%d/%s" % (dir_fd, name), entry.xattrs)
        os.utime(name, ns=(entry.mtime_ns, entry.mtime_ns), dir_fd=dir_fd, follow_symlinks=False)


def _set_xattrs(path: bytes, xattrs: Sequence[tuple[str, bytes]]) -> None:
    """Replace the extended attributes. Call this after chown and chmod: chown clears file capabilities, and ACLs mirror the mode."""
    try:
        existing = os.listxattr(path, follow_symlinks=False)
    except OSError as error:
        if error.errno != errno.ENOTSUP or xattrs:
            raise
        return
    for name in {*existing} - {name for name, _ in xattrs} - {SELINUX_XATTR}:
        os.removexattr(path, name, follow_symlinks=False)
    for name, value in xattrs:
        os.setxattr(path, name, value, follow_symlinks=False)
