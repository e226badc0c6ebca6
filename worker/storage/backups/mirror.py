"""Keeps a staging directory equal to a volume: `python -m worker.storage.backups.mirror SOURCE DESTINATION [OPTION...]`.

The process runs one pass for each line of JSON on standard input, and responds with another. It uses replication's change tracker,
walk, steps and clones. With reflinks, a pass reads no file data. Without them, it rereads the files that have changed.

In a large volume, tracking starts with the second pass, because the first one's own writes would overflow the event queue. Later
passes visit only the changed paths, unless events were lost.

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
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from common.errors import ShoalError
from common.fs.durable import write_all
from worker.images.child import error_response
from worker.runtime.syscalls import open_directory, open_without_symlinks, syncfs
from worker.storage.backups.file_versions import (
    UNKNOWN_VERSION,
    FileVersions,
    file_version_key,
    may_hide_changes,
    write_file_versions,
)
from worker.storage.backups.mirror_index import CopiedPath, VolumeMirrorIndex
from worker.storage.backups.space_guard import BackupSpaceGuard
from worker.storage.replication.applier import ReplicationStepApplier
from worker.storage.replication.change_tracker import VolumeChangeTracker
from worker.storage.replication.extents import find_changed_ranges, minimize_cow_extent_size, update_clone
from worker.storage.replication.manifest import FileManifestEntry
from worker.storage.replication.scan_plan import plan_scan
from worker.storage.replication.walk import READ_FLAGS, DirectoryWalkEntry, build_manifest_entry, walk_tree

_TIMESTAMP_SLACK_NS = 10**9  # by which file timestamps may lag the clock
_MIN_TRACKED_PATHS = 5000  # a smaller volume is walked in less time than a busy file system's events take to read
_CHUNK_SIZE = 1 << 17
_FILE_REPLACED_ERRNOS = (errno.ENOENT, errno.ELOOP, errno.ENXIO, errno.EINVAL)


class VolumeMirror:
    """Copies `source` into the empty directory `destination`. Set `ignore_timestamps` if they do not reveal all writes."""

    def __init__(
        self,
        source: Path,
        destination: Path,
        *,
        reflink: bool,
        ignore_timestamps: bool = False,
        tracker: VolumeChangeTracker | None = None,
    ) -> None:
        self._source = source
        self._destination = destination
        self._reflink = reflink
        self._ignore_timestamps = ignore_timestamps
        self._guard = BackupSpaceGuard(destination, holds_data=not reflink)
        self._tracker = tracker
        self._index = VolumeMirrorIndex()
        self._synced_at_ns = 0  # a file with an earlier ctime has no unnoticed writes
        self._directories: dict[bytes, FileManifestEntry] = {}
        self._dirty_directories: set[bytes] = set()
        self._hardlink_sources: dict[tuple[int, int], bytes] = {}  # first path, by device and inode

    def update(self, *, is_frozen: bool, writer_pids: Iterable[int] | None = None) -> bool:
        """Run one pass. The copy is exact if nothing writes to the source meanwhile. Raises NoSpace or OSError.

        If `writer_pids` is unknown, the pass walks everything. Return whether it did so although the next one may not have to.
        """
        self._hardlink_sources.clear()
        with (
            open_directory(self._source) as source_fd,
            open_directory(self._destination) as destination_fd,
            ReplicationStepApplier(destination_fd) as applier,
        ):
            if not is_frozen:
                self._sync_source(source_fd)
            only = self._plan_pass(source_fd, writer_pids)
            self._index.clear_pending_paths()
            self._copy_paths(applier, source_fd, only)
            self._restore_directory_metadata(applier)

        if self._tracker is None:
            return False
        self._tracker.confirm()
        return only is None and self._tracker.is_active

    def list_file_versions(self) -> FileVersions:
        """Return the version of the original that each copied file equals. The source may be changing again."""
        versions: FileVersions = {}
        with open_directory(self._source) as source_fd, open_directory(self._destination) as destination_fd:
            if any(self._index.iter_pending_paths(())):
                time.sleep(_TIMESTAMP_SLACK_NS / 10**9)
                self._sync_source(source_fd)
            for item in walk_tree(destination_fd, lambda: None):
                if stat.S_ISREG(item.status.st_mode):
                    key = file_version_key(item.path, item.status.st_size, item.status.st_mtime_ns)
                    versions[key] = self._find_version(source_fd, item)
        return versions

    def _find_version(self, source_fd: int, copy: DirectoryWalkEntry) -> tuple[int, int]:
        entry = self._index.get_entry(copy.path)
        if entry is not None and entry.is_settled:
            return entry.inode, entry.ctime_ns
        try:
            with (
                open(open_without_symlinks(source_fd, os.fsdecode(copy.path), READ_FLAGS), "rb") as original,
                open(os.open(copy.name, READ_FLAGS, dir_fd=copy.dir_fd), "rb") as copied,
            ):
                status = os.fstat(original.fileno())
                is_settled = status.st_ctime_ns < self._synced_at_ns
                if is_settled and self._has_same_content(original.fileno(), copied.fileno()):
                    return status.st_ino, status.st_ctime_ns
        except OSError:  # the original was removed or replaced
            pass
        return UNKNOWN_VERSION

    def _has_same_content(self, source_fd: int, copy_fd: int) -> bool:
        size = os.fstat(copy_fd).st_size
        if os.fstat(source_fd).st_size != size:
            return False
        ranges = find_changed_ranges(source_fd, copy_fd, size) if self._reflink else [(0, size)]
        return all(
            os.pread(source_fd, _CHUNK_SIZE, offset) == os.pread(copy_fd, _CHUNK_SIZE, offset)
            for start, end in ranges
            for offset in range(start, end, _CHUNK_SIZE)
        )

    def _sync_source(self, source_fd: int) -> None:
        started_ns = time.time_ns() - _TIMESTAMP_SLACK_NS
        syncfs(source_fd)
        if not self._ignore_timestamps:
            self._synced_at_ns = started_ns

    def _plan_pass(self, source_fd: int, writer_pids: Iterable[int] | None) -> set[bytes] | None:
        """Return the paths to visit, or None for all."""
        if self._tracker is None or writer_pids is None or len(self._index.paths) < _MIN_TRACKED_PATHS:
            return None
        changes = self._tracker.take_changes(self._source, writer_pids)
        if changes is None:
            return None
        return plan_scan(source_fd, self._index, (), changes)

    def _copy_paths(self, applier: ReplicationStepApplier, source_fd: int, only: set[bytes] | None) -> None:
        unvisited = set(self._index.paths if only is None else only)
        for item in walk_tree(source_fd, lambda: None, only):
            unvisited.discard(item.path)
            try:
                self._visit(applier, item)
            except OSError as error:
                if error.errno not in _FILE_REPLACED_ERRNOS or not _was_replaced(item):
                    raise
                self._remove(applier, item.path)

        for path in unvisited:
            if path in self._index.paths:
                self._remove(applier, path)

    def _visit(self, applier: ReplicationStepApplier, item: DirectoryWalkEntry) -> None:
        status = item.status
        inode = (status.st_dev, status.st_ino)
        previous = self._index.get_entry(item.path)
        current = CopiedPath(status.st_ino, self._hardlink_sources.get(inode, b""), status.st_ctime_ns)
        if current != previous or current.hardlink_source:  # an unsettled entry always differs
            entry = replace(build_manifest_entry(item, status), hardlink_source=current.hardlink_source)
            is_replaced = previous is not None and (previous.inode != current.inode or bool(previous.hardlink_source))
            applier.create(entry, recreate=entry.is_file and is_replaced)
            self._update_path(applier, item, entry)
            self._index.put_entry(item.path, current._replace(is_settled=current.ctime_ns < self._synced_at_ns))

        if status.st_nlink > 1 and stat.S_ISREG(status.st_mode):
            self._hardlink_sources.setdefault(inode, item.path)

    def _update_path(self, applier: ReplicationStepApplier, item: DirectoryWalkEntry, entry: FileManifestEntry) -> None:
        self._guard.account_for(_CHUNK_SIZE)
        self._dirty_directories.add(os.path.dirname(entry.path))
        if entry.is_directory:
            self._directories[entry.path] = entry
            self._dirty_directories.add(entry.path)
            return

        if entry.path in self._directories:
            self._forget_tree(entry.path)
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
        self._forget_tree(path)
        self._dirty_directories.add(os.path.dirname(path))

    def _forget_tree(self, root: bytes) -> None:
        for path in [root, *self._index.iter_paths_beneath(root)]:
            self._index.remove_entry(path)
            self._directories.pop(path, None)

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


def _handle_request(mirror: VolumeMirror, request: dict[str, Any]) -> bool:
    """Run a pass, or record the file versions and return whether the `previous` record's snapshot is a safe parent."""
    if request["kind"] != "versions":
        return mirror.update(is_frozen=request["kind"] == "frozen", writer_pids=request["writer_pids"])
    versions = mirror.list_file_versions()
    write_file_versions(Path(request["record"]), versions)
    return bool(request["previous"]) and not may_hide_changes(Path(request["previous"]), versions)


def main(source: str, destination: str, *options: str) -> int:
    signal.signal(signal.SIGINT, signal.SIG_DFL)  # the daemon ends this process with it
    mirror = VolumeMirror(
        Path(source),
        Path(destination),
        reflink="--reflink" in options,
        ignore_timestamps="--ignore-timestamps" in options,
        tracker=VolumeChangeTracker() if "--track-changes" in options else None,
    )
    while line := sys.stdin.readline():
        request = json.loads(line)
        try:
            result = _handle_request(mirror, request)
        except (ShoalError, OSError) as error:
            sys.stdout.write(json.dumps(error_response(error)) + "\n")
            return 1
        sys.stdout.write(json.dumps({"ok": result}) + "\n")
        sys.stdout.flush()
    return 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
