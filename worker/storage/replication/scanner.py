"""Scans a volume that may be changing, updates its index, and emits the steps that bring the replicas up to date.

Timestamps do not reveal every change: an mmap write to a page that is already dirty leaves them untouched. The file system is
therefore synced before a pass, and the next pass checks every file with a later timestamp again. Such files are called unsettled.
All files are unsettled on file systems without writeback, such as tmpfs, and after the system clock has been stepped.
"""

from __future__ import annotations

import errno
import os
import stat
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from itertools import islice
from typing import NamedTuple

from msgspec.structs import replace

from worker.runtime.syscalls import syncfs
from worker.storage.replication.content import FileContentDiffer
from worker.storage.replication.extents import ByteRange
from worker.storage.replication.index import IndexedPath, VolumeIndex, walk_order_key
from worker.storage.replication.manifest import FileManifestEntry
from worker.storage.replication.shadows import ShadowStore, ShadowUpdate, is_spare_log_segment
from worker.storage.replication.steps import CreatePathStep, RemovePathStep, ReplicationSegmentWriter, SetMetadataStep
from worker.storage.replication.walk import (
    DirectoryWalkEntry,
    HardlinkFinder,
    build_manifest_entry,
    open_walked_file,
    walk_tree,
)

_REMOVAL_BATCH_SIZE = 1000
_TIMESTAMP_SLACK_NS = 10**9  # ns by which file timestamps may lag the clock
_CLOCK_STEP_THRESHOLD_NS = 10**8  # ns of drift during a pass that count as a clock step
_FILE_REPLACED_ERRNOS = (errno.ENOENT, errno.ELOOP, errno.ENXIO, errno.EINVAL)  # the file was removed or replaced


class VolumeScanResult(NamedTuple):
    """Summarizes a pass.

    `steps` is the number of steps emitted, and `size` is the total file size in bytes. `still` means that nothing changed during the
    pass, so the pass captured the volume exactly as it was at the start.
    """

    steps: int
    still: bool
    size: int
    seconds: float


class VolumeFlush(NamedTuple):
    """Records a sync of the file system. A file whose ctime is before `since` (in ns) cannot change without a new ctime."""

    since: int
    clock_offset: int


def flush_volume(root_fd: int) -> VolumeFlush:
    flush = VolumeFlush(time.time_ns() - _TIMESTAMP_SLACK_NS, _wall_clock_offset())
    syncfs(root_fd)
    return flush


class VolumeScanner:
    """Performs one pass for the replicas that hold `snapshots`. Without a `flush`, every file that it reads stays unsettled.

    With `backlog_only`, known files are read only where a replica differs from the index. The index then describes what the replicas
    have received, but no longer the volume.
    """

    def __init__(
        self,
        root_fd: int,
        index: VolumeIndex,
        snapshots: Sequence[str],
        segments: ReplicationSegmentWriter,
        shadows: ShadowStore | None,
        flush: VolumeFlush | None,
        *,
        backlog_only: bool = False,
    ) -> None:
        self._backlog_only = backlog_only
        self._root_fd = root_fd
        self._index = index
        self._snapshots = snapshots
        self._segments = segments
        self._shadows = shadows
        self._flush = flush or VolumeFlush(0, _wall_clock_offset())
        self._content = FileContentDiffer(index, snapshots, segments)
        self._is_consistent = True
        self._known_paths: Iterator[IndexedPath] = iter(())
        self._next_known: IndexedPath | None = None
        self._unread_shadows: list[tuple[FileManifestEntry, IndexedPath, ShadowUpdate]] = []
        self._hardlinks = HardlinkFinder()
        self._recreated_files: set[bytes] = set()  # files whose hard links must be recreated
        # ancestors, and whether their metadata differs
        self._directory_stack: list[tuple[FileManifestEntry, bool]] = []
        self._dirty_directories: set[bytes] = set()  # directories with a changed child
        self._last_removed_path = b""

    def run(
        self, only: Collection[bytes] | None, on_captured: Callable[[], None], *, is_frozen: bool
    ) -> VolumeScanResult:
        """Scan the volume, or `only` the given paths. `on_captured` is called once later writes cannot affect the pass."""
        started = time.monotonic()
        steps_before = self._segments.step_count
        self._is_consistent = only is None
        self._known_paths = self._index.iter_paths(self._snapshots, only)
        self._next_known = next(self._known_paths, None)

        for item in walk_tree(self._root_fd, self._mark_inconsistent, only):
            self._visit(item)
            if not is_frozen:
                self._read_shadows()
        on_captured()

        self._remove_paths_before(None)
        self._read_shadows()
        self._leave_directories(None)
        self._segments.flush()
        if abs(_wall_clock_offset() - self._flush.clock_offset) > _CLOCK_STEP_THRESHOLD_NS:
            self._index.unsettle_all()
            self._mark_inconsistent()
        steps = self._segments.step_count - steps_before
        return VolumeScanResult(steps, self._is_consistent, self._index.size, time.monotonic() - started)

    def _mark_inconsistent(self) -> None:
        self._is_consistent = False

    def _visit(self, item: DirectoryWalkEntry) -> None:
        known = self._advance_index(item.path)
        self._leave_directories(item.path)
        try:
            self._scan_entry(item, known)
        except OSError as error:
            if error.errno not in _FILE_REPLACED_ERRNOS:
                raise
            self._mark_inconsistent()
            self._hardlinks.forget(item)
            self._remove(item.path)

    def _scan_entry(self, item: DirectoryWalkEntry, known: IndexedPath) -> None:
        first = self._hardlinks.find_source(item)
        unchanged = _find_unchanged_entry(known, item.status, first)
        is_directory = stat.S_ISDIR(item.status.st_mode)
        if known.entry is not None and known.entry.is_directory and not is_directory:
            self._forget_descendants(item.path)
        if stat.S_ISREG(item.status.st_mode) and not first:
            if unchanged is None or known.is_lagging:
                self._scan_file(item, known)
            return

        entry = unchanged or replace(build_manifest_entry(item, item.status), hardlink_source=first)
        if is_directory:
            self._enter_directory(entry, known.remotes)
        else:
            self._diff_metadata(entry, known.remotes)
        if unchanged is None:
            self._discard_shadow(item.path)
            self._record(entry)

    # -- the index

    def _record(self, entry: FileManifestEntry) -> None:
        is_settled = entry.ctime_ns < self._flush.since
        self._index.put_entry(entry, is_settled=is_settled)
        if not is_settled:
            self._mark_inconsistent()

    def _advance_index(self, path: bytes) -> IndexedPath:
        self._remove_paths_before(path)
        known = self._next_known
        if known is None or known.path != path:
            return IndexedPath(path, None, [None] * len(self._snapshots))
        self._next_known = next(self._known_paths, None)
        return known

    def _remove_paths_before(self, path: bytes | None) -> None:
        """Remove the known paths that the walk has skipped on its way to `path`, or to its end."""
        while (known := self._next_known) and known.path != path:
            if path is not None and walk_order_key(known.path) > walk_order_key(path):
                return
            self._next_known = next(self._known_paths, None)
            self._remove(known.path)

    def _remove(self, path: bytes) -> None:
        if self._last_removed_path and _is_beneath(path, self._last_removed_path):
            return
        self._last_removed_path = path
        self._mark_parent_dirty(path)
        self._segments.add(RemovePathStep(path))
        self._forget_descendants(path)
        self._forget(path)

    def _forget_descendants(self, directory: bytes) -> None:
        while paths := [*islice(self._index.iter_paths_beneath(directory), _REMOVAL_BATCH_SIZE)]:
            for path in paths:
                self._forget(path)

    def _forget(self, path: bytes) -> None:
        self._discard_shadow(path)
        self._index.remove_entry(path)

    def _discard_shadow(self, path: bytes) -> None:
        if self._shadows is not None:
            self._shadows.discard(path)

    # -- comparison with the replicas

    def _mark_parent_dirty(self, path: bytes) -> None:
        self._dirty_directories.add(path.rpartition(b"/")[0])

    def _emit_create(self, entry: FileManifestEntry, *, recreate: bool = False) -> None:
        self._mark_parent_dirty(entry.path)
        self._segments.add(CreatePathStep(_strip_manifest_fields(entry), recreate))

    def _diff_metadata(self, entry: FileManifestEntry, remotes: Sequence[FileManifestEntry | None]) -> None:
        """Emit the steps for a link or a special file."""
        if (
            any(remote is None or _immutable_attributes(remote) != _immutable_attributes(entry) for remote in remotes)
            or entry.hardlink_source in self._recreated_files
        ):
            self._emit_create(entry)
        elif entry.hardlink_source or all(
            remote is not None and remote.metadata() == entry.metadata() for remote in remotes
        ):
            return
        if not entry.hardlink_source:
            self._segments.add(SetMetadataStep(_strip_manifest_fields(entry)))

    def _enter_directory(self, entry: FileManifestEntry, remotes: Sequence[FileManifestEntry | None]) -> None:
        if any(remote is None or not remote.is_directory for remote in remotes):
            self._emit_create(entry)
        self._directory_stack.append(
            (entry, any(remote is None or remote.metadata() != entry.metadata() for remote in remotes))
        )

    def _leave_directories(self, path: bytes | None) -> None:
        """Set the metadata of each directory that the walk has left. This comes last because creating a child changes the mtime."""
        while self._directory_stack and (path is None or not _is_beneath(path, self._directory_stack[-1][0].path)):
            entry, differs = self._directory_stack.pop()
            if differs or entry.path in self._dirty_directories:
                self._segments.add(SetMetadataStep(_strip_manifest_fields(entry)))
            self._dirty_directories.discard(entry.path)

    # -- content

    def _scan_file(self, item: DirectoryWalkEntry, known: IndexedPath) -> None:
        fd, entry = open_walked_file(item)
        try:
            if any(remote is None or not remote.is_file for remote in known.remotes):
                self._emit_create(entry, recreate=any(remote and remote.hardlink_source for remote in known.remotes))
                if item.status.st_nlink > 1:
                    self._recreated_files.add(entry.path)
            if known.entry is None or not known.entry.is_file or known.entry.inode != entry.inode:
                self._discard_shadow(entry.path)

            if self._shadows is not None and (update := self._shadows.update(fd, entry)):
                self._unread_shadows.append((entry, known, update))
            elif known.is_settled and known.entry == entry:
                self._diff_file(fd, entry, known, changed=())
            elif self._backlog_only and known.entry is not None:
                end = min(known.entry.size, entry.size)  # a last block's fingerprint depends on its length
                self._diff_file(fd, entry, known, changed=[(max(end - 1, 0), end)])
            else:
                self._diff_file(fd, entry, known, changed=None)
            if os.fstat(fd).st_ctime_ns != entry.ctime_ns:
                self._mark_inconsistent()
        finally:
            os.close(fd)

    def _read_shadows(self) -> None:
        while self._shadows is not None and self._unread_shadows:
            entry, known, update = self._unread_shadows.pop()
            with self._shadows.reading(self._root_fd, entry, update) as fd:
                self._diff_file(fd, entry, known, update.changed)
            if update.changed is None and is_spare_log_segment(entry, known.entry):
                self._shadows.discard(entry.path)

    def _diff_file(
        self, fd: int, entry: FileManifestEntry, known: IndexedPath, changed: Sequence[ByteRange] | None
    ) -> None:
        steps_before = self._segments.step_count
        self._content.diff(fd, entry, changed)
        is_current = all(
            remote and remote.is_file and remote.metadata() == entry.metadata() for remote in known.remotes
        )
        if self._segments.step_count > steps_before or not is_current:
            self._segments.add(SetMetadataStep(_strip_manifest_fields(entry)))
        self._record(entry)


def _find_unchanged_entry(
    known: IndexedPath, status: os.stat_result, hardlink_source: bytes
) -> FileManifestEntry | None:
    entry = known.entry
    if entry is None or not known.is_settled or entry.hardlink_source != hardlink_source:
        return None
    return entry if (entry.inode, entry.ctime_ns) == (status.st_ino, status.st_ctime_ns) else None


def _wall_clock_offset() -> int:
    """Return the wall clock's offset from CLOCK_BOOTTIME in ns. It changes when the clock is stepped."""
    return time.time_ns() - time.clock_gettime_ns(time.CLOCK_BOOTTIME)


def _strip_manifest_fields(entry: FileManifestEntry) -> FileManifestEntry:
    return replace(entry, fingerprints=b"", inode=0, ctime_ns=0)


def _immutable_attributes(entry: FileManifestEntry) -> tuple[object, ...]:
    """Return the attributes that cannot be changed without recreating the object."""
    return entry.file_type, entry.hardlink_source, entry.target, entry.device


def _is_beneath(path: bytes, directory: bytes) -> bool:
    return not directory or path.startswith(directory + b"/")
