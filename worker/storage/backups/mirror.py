"""Keeps a staging directory equal to a volume: `python -m worker.storage.backups.mirror SOURCE DESTINATION [OPTION...]`.

The process runs one pass for each line of standard input, "live" or "frozen", and responds with a line of JSON. It uses replication's
walk, steps and clones. With reflinks, a pass reads no file data. Without them, it rereads the files that have changed.

Timestamps do not reveal an mmap write to a page that is already dirty. A live pass therefore syncs the file system first, and the next
pass updates every file with a later timestamp.
"""

from __future__ import annotations

import errno
import json
import os
import signal
import stat
import sys
import time
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from common.errors import ShoalError
from common.fs.durable import write_all
from worker.images.child import error_response
from worker.runtime.syscalls import open_directory, syncfs
from worker.storage.backups.space_guard import BackupSpaceGuard
from worker.storage.replication.applier import ReplicationStepApplier
from worker.storage.replication.extents import minimize_cow_extent_size, update_clone
from worker.storage.replication.manifest import FileManifestEntry
from worker.storage.replication.walk import READ_FLAGS, DirectoryWalkEntry, build_manifest_entry, walk_tree

_TIMESTAMP_SLACK_NS = 10**9  # by which file timestamps may lag the clock
_CHUNK_SIZE = 1 << 17
_FILE_REPLACED_ERRNOS = (errno.ENOENT, errno.ELOOP, errno.ENXIO, errno.EINVAL)


class _CopiedPath(NamedTuple):
    inode: int
    hardlink_source: bytes
    ctime_ns: int


class VolumeMirror:
    """Copies `source` into the empty directory `destination`. Set `ignore_timestamps` if they do not reveal all writes."""

    def __init__(self, source: Path, destination: Path, *, reflink: bool, ignore_timestamps: bool = False) -> None:
        self._source = source
        self._destination = destination
        self._reflink = reflink
        self._ignore_timestamps = ignore_timestamps
        self._guard = BackupSpaceGuard(destination, holds_data=not reflink)
        self._copied: dict[bytes, _CopiedPath] = {}
        self._synced_at_ns = 0  # a file with an earlier ctime has no unnoticed writes
        self._directories: dict[bytes, FileManifestEntry] = {}
        self._dirty_directories: set[bytes] = set()
        self._hardlink_sources: dict[tuple[int, int], bytes] = {}  # first path, by device and inode

    def update(self, *, is_frozen: bool) -> None:
        """Run one pass. The copy is exact if nothing writes to the source meanwhile. Raises NoSpace or OSError."""
        started_ns = time.time_ns() - _TIMESTAMP_SLACK_NS
        unvisited = self._copied
        self._copied = {}
        self._hardlink_sources.clear()
        with (
            open_directory(self._source) as source_fd,
            open_directory(self._destination) as destination_fd,
            ReplicationStepApplier(destination_fd) as applier,
        ):
            if not is_frozen:
                syncfs(source_fd)
            for item in walk_tree(source_fd, lambda: None):
                try:
                    self._visit(applier, item, unvisited.pop(item.path, None))
                except OSError as error:
                    if error.errno not in _FILE_REPLACED_ERRNOS or not _was_replaced(item):
                        raise
                    self._remove(applier, item.path)
            for path in unvisited:
                self._remove(applier, path)
            self._restore_directory_metadata(applier)

        if not is_frozen and not self._ignore_timestamps:
            self._synced_at_ns = started_ns

    def _visit(self, applier: ReplicationStepApplier, item: DirectoryWalkEntry, previous: _CopiedPath | None) -> None:
        status = item.status
        assert status is not None
        inode = (status.st_dev, status.st_ino)
        current = _CopiedPath(status.st_ino, self._hardlink_sources.get(inode, b""), status.st_ctime_ns)
        if current != previous or current.hardlink_source or current.ctime_ns >= self._synced_at_ns:
            entry = replace(build_manifest_entry(item, status), hardlink_source=current.hardlink_source)
            is_replaced = previous is not None and (previous.inode != current.inode or bool(previous.hardlink_source))
            applier.create(entry, recreate=entry.is_file and is_replaced)
            self._update_path(applier, item, entry)

        self._copied[item.path] = current
        if status.st_nlink > 1 and stat.S_ISREG(status.st_mode):
            self._hardlink_sources.setdefault(inode, item.path)

    def _update_path(self, applier: ReplicationStepApplier, item: DirectoryWalkEntry, entry: FileManifestEntry) -> None:
        self._guard.account_for(_CHUNK_SIZE)
        self._dirty_directories.add(os.path.dirname(entry.path))
        if entry.is_directory:
            self._directories[entry.path] = entry
            self._dirty_directories.add(entry.path)
            return

        self._directories.pop(entry.path, None)
        if entry.is_file:
            self._update_content(item, applier.open_file(entry.path))
        if not entry.hardlink_source:
            applier.set_metadata(entry)

    def _update_content(self, item: DirectoryWalkEntry, copy_fd: int) -> None:
        source_fd = os.open(item.name, READ_FLAGS, dir_fd=item.dir_fd)
        try:
            status = os.fstat(source_fd)
            if not stat.S_ISREG(status.st_mode):
                raise FileNotFoundError(errno.ENOENT, "no longer a regular file", item.path)
            if not self._reflink:
                self._copy_changed_chunks(source_fd, copy_fd, status.st_size)
                return
            if status.st_size > _CHUNK_SIZE:
                minimize_cow_extent_size(source_fd)
            update_clone(source_fd, copy_fd)
        finally:
            os.close(source_fd)

    def _copy_changed_chunks(self, source_fd: int, copy_fd: int, size: int) -> None:
        os.ftruncate(copy_fd, size)
        offset = 0
        while (offset := min(_seek_data(source_fd, offset, size), _seek_data(copy_fd, offset, size))) < size:
            chunk = os.pread(source_fd, _CHUNK_SIZE, offset)
            if chunk != os.pread(copy_fd, _CHUNK_SIZE, offset):
                self._guard.account_for(len(chunk))
                os.lseek(copy_fd, offset, os.SEEK_SET)
                write_all(copy_fd, chunk)
            offset += _CHUNK_SIZE

    def _remove(self, applier: ReplicationStepApplier, path: bytes) -> None:
        applier.remove(path)
        self._directories.pop(path, None)
        self._dirty_directories.add(os.path.dirname(path))

    def _restore_directory_metadata(self, applier: ReplicationStepApplier) -> None:
        """Set the metadata of directories last, because creating or removing a child changes their mtime."""
        for path in self._dirty_directories & self._directories.keys():
            applier.set_metadata(self._directories[path])
        self._dirty_directories.clear()


def _was_replaced(item: DirectoryWalkEntry) -> bool:
    """Return whether a path has changed since the walk found it. Only then may an error leave it out of the copy."""
    assert item.status is not None
    try:
        status = os.stat(item.name, dir_fd=item.dir_fd, follow_symlinks=False)
    except FileNotFoundError:
        return True
    return (status.st_ino, status.st_ctime_ns) != (item.status.st_ino, item.status.st_ctime_ns)


def _seek_data(fd: int, offset: int, size: int) -> int:
    """Return the first position from `offset` that is not in a hole, or `size`."""
    try:
        return os.lseek(fd, offset, os.SEEK_DATA)
    except OSError as error:
        if error.errno != errno.ENXIO:
            raise
        return size


def main(source: str, destination: str, *options: str) -> int:
    signal.signal(signal.SIGINT, signal.SIG_DFL)  # the daemon ends this process with it
    mirror = VolumeMirror(
        Path(source),
        Path(destination),
        reflink="--reflink" in options,
        ignore_timestamps="--ignore-timestamps" in options,
    )
    while request := sys.stdin.readline().strip():
        try:
            mirror.update(is_frozen=request == "frozen")
        except (ShoalError, OSError) as error:
            sys.stdout.write(json.dumps(error_response(error)) + "\n")
            return 1
        sys.stdout.write(json.dumps({"ok": None}) + "\n")
        sys.stdout.flush()
    return 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
