"""Keeps a shadow of each large file: a reflink clone with the content that the index describes.

Comparing a file with its shadow reveals the changed ranges without reading it (extents.py). Once updated, the shadow is also a
snapshot that can be read after the writers have resumed.

    shadows/<generation>/<hash of the path>            the shadow
    shadows/<generation>/pending/<hash of the path>    its ranges that changed since the index was last committed

Nothing here is flushed in order, so a generation is valid only for one index and until the next boot.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import struct
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from worker.runtime.syscalls import open_without_symlinks
from worker.storage.replication.extents import (
    ByteRange,
    clone_ranges,
    count_extents,
    find_changed_ranges,
    minimize_cow_extent_size,
)
from worker.storage.replication.manifest import FileManifestEntry
from worker.storage.replication.reshare import reshare_ranges
from worker.storage.replication.walk import READ_FLAGS
from worker.volumes.pool.projects import exclude_from_pool_usage

MIN_SHADOWED_SIZE = 256 << 10  # bytes; a smaller file is faster to read
MIN_RESHARED_SIZE = 32 << 20  # bytes; a smaller file cannot have many extents
TOLERATED_EXTENTS = 10_000  # per volume, shared among its files by size; they add about 40 ms to a freeze
_MAX_RESHARED_RANGE = 1 << 20  # bytes; a longer range fragments the file little
LOG_SEGMENT_SIZES = (16 << 20, 32 << 20, 64 << 20)  # bytes; PostgreSQL uses the first by default
_RANGE = struct.Struct("=QQ")
_WHOLE_FILE = (0, 1 << 63)


class ShadowUpdate(NamedTuple):
    changed: Sequence[ByteRange] | None  # where the shadow may differ from the index; None for anywhere
    copied: Sequence[ByteRange]  # ranges that do not share their blocks yet


class ShadowStore:
    """Manages one volume's shadows. `reshares` means that the file system overwrites unshared blocks in place (reshare.py)."""

    def __init__(self, directory: Path, *, reshares: bool, volume_size: int = 0) -> None:
        self._volume_size = volume_size
        self._directory = directory
        self._pending_dir = directory / "pending"
        self._reshares = reshares
        directory.parent.mkdir(mode=0o700, exist_ok=True)
        self._pending_dir.mkdir(parents=True, exist_ok=True)
        exclude_from_pool_usage(directory)
        for generation in directory.parent.iterdir():
            if generation != directory:
                shutil.rmtree(generation)
        self._indexed: set[str] = set()

    def update(self, live_fd: int, entry: FileManifestEntry) -> ShadowUpdate | None:
        """Give the file's shadow its current content. Return None if it has no shadow, and must be read directly."""
        if entry.size >= MIN_SHADOWED_SIZE:
            with suppress(OSError):  # for example, btrfs refuses to clone a file with the attribute `C`
                return self._update(live_fd, _shadow_name(entry.path), entry.size)
        self.discard(entry.path)
        return None

    def add_indexed_file(self, live_fd: int, entry: FileManifestEntry) -> None:
        """Create the shadow of a file whose content the index already describes."""
        if self.update(live_fd, entry):
            self._indexed.add(_shadow_name(entry.path))

    def _update(self, live_fd: int, name: str, size: int) -> ShadowUpdate:
        with _closing_fd(os.open(self._directory / name, os.O_RDWR | os.O_CREAT, 0o600)) as fd:
            old_size = os.fstat(fd).st_size
            changed = find_changed_ranges(live_fd, fd, size)
            pending = self._add_pending(name, [*changed, *_ranges_changed_by_resize(old_size, size)])
            if not old_size:
                minimize_cow_extent_size(live_fd)
                minimize_cow_extent_size(fd)

            copied = []
            if self._should_reshare(live_fd, size):
                copied = [
                    (start, end)
                    for start, end in changed
                    if end - start <= _MAX_RESHARED_RANGE and end < min(size, old_size)
                ]
            clone_ranges(live_fd, fd, size, sorted({*changed} - {*copied}))
            _copy_ranges(live_fd, fd, copied)
        return ShadowUpdate(None if _WHOLE_FILE in pending else pending, copied)

    def _should_reshare(self, live_fd: int, size: int) -> bool:
        if not self._reshares or size < MIN_RESHARED_SIZE:
            return False
        return count_extents(live_fd) > TOLERATED_EXTENTS * size // max(self._volume_size, size)

    def _add_pending(self, name: str, ranges: Sequence[ByteRange]) -> list[ByteRange]:
        """Record ranges before the shadow changes there. Return them together with those of interrupted passes."""
        with (self._pending_dir / name).open("a+b") as file:
            file.seek(0)
            earlier = [*_RANGE.iter_unpack(file.read())]
            file.writelines(_RANGE.pack(*item) for item in {*ranges} - {*earlier})
        return [*earlier, *ranges]

    @contextmanager
    def reading(self, root_fd: int, entry: FileManifestEntry, update: ShadowUpdate) -> Iterator[int]:
        """Yield a descriptor of an updated shadow, whose changes the block must add to the index."""
        name = _shadow_name(entry.path)
        with _closing_fd(os.open(self._directory / name, os.O_RDWR)) as fd:
            if update.changed is not None:
                os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_RANDOM)
            yield fd
            self._indexed.add(name)
            if update.copied:
                with suppress(OSError):  # the file was removed or truncated; the next pass finds what remains unshared
                    _reshare_with_live_file(root_fd, entry, fd, update.copied)
            os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_DONTNEED)

    def discard(self, path: bytes) -> None:
        name = _shadow_name(path)
        with suppress(FileNotFoundError):  # most files have no shadow
            os.unlink(f"{self._directory}/{name}")
            os.unlink(f"{self._pending_dir}/{name}")

    def commit(self) -> None:
        """Clear the pending ranges after the index was committed, and delete the shadows that an interrupted pass left over."""
        for pending in self._pending_dir.iterdir():
            if pending.name not in self._indexed:
                (self._directory / pending.name).unlink(missing_ok=True)
            pending.unlink()
        self._indexed.clear()


def is_spare_log_segment(entry: FileManifestEntry, previous: FileManifestEntry | None) -> bool:
    """Return whether a file looks like a log segment that a database has prepared, but has not started to fill.

    A shadow would make each commit to it allocate a block, which nearly doubles the flushes. Without one, it is read in full once.
    """
    return entry.size in LOG_SEGMENT_SIZES and (previous is None or previous.mtime_ns == entry.mtime_ns)


def _ranges_changed_by_resize(old_size: int, size: int) -> list[ByteRange]:
    if not old_size:
        return [_WHOLE_FILE]
    if old_size == size:
        return []
    return [(min(old_size, size) - 1, old_size)]  # a last block's fingerprint depends on its length


def _copy_ranges(live_fd: int, shadow_fd: int, ranges: Sequence[ByteRange]) -> None:
    os.posix_fadvise(live_fd, 0, 0, os.POSIX_FADV_RANDOM)
    with open(shadow_fd, "wb", closefd=False) as shadow:
        for start, end in ranges:
            shadow.seek(start)
            shadow.write(os.pread(live_fd, end - start, start))


def _reshare_with_live_file(root_fd: int, entry: FileManifestEntry, fd: int, ranges: Sequence[ByteRange]) -> None:
    with _closing_fd(open_without_symlinks(root_fd, os.fsdecode(entry.path), READ_FLAGS)) as live_fd:
        if os.fstat(live_fd).st_ino == entry.inode:
            reshare_ranges(live_fd, fd, ranges)


def _shadow_name(path: bytes) -> str:
    return hashlib.sha256(path).hexdigest()


@contextmanager
def _closing_fd(fd: int) -> Iterator[int]:
    try:
        yield fd
    finally:
        os.close(fd)
