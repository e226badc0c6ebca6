"""Scans a volume that may be changing, writes its manifest, and emits the steps that bring the replicas up to date.

Timestamps do not reveal every change: an mmap write to a page that is already dirty leaves them untouched. The file system is
therefore synced before a pass, and the next pass rereads every file with a later timestamp. All files are reread on file systems
without writeback, such as tmpfs, and after the system clock has been stepped.
"""

from __future__ import annotations

import errno
import os
import stat
import time
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from worker.runtime.syscalls import syncfs
from worker.storage.replication.manifest import (
    BLOCK_SIZE,
    FINGERPRINT_SIZE,
    ZERO_FINGERPRINT,
    BlockFingerprinter,
    FileManifestEntry,
    FileManifestReader,
    FileManifestWriter,
)
from worker.storage.replication.steps import (
    CreatePathStep,
    PunchHoleStep,
    RemovePathStep,
    ReplicationSegmentWriter,
    SetMetadataStep,
    WriteFileDataStep,
)
from worker.storage.replication.walk import DirectoryWalkEntry, VolumeScanSource

_READ_SIZE = 64 * BLOCK_SIZE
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


class VolumeScanner:
    """Performs one pass. `previous` is the volume's previous manifest."""

    def __init__(
        self,
        source: VolumeScanSource,
        previous: Path | None,
        replica_manifests: Sequence[Path],
        segments: ReplicationSegmentWriter,
    ) -> None:
        self._source = source
        self._previous_manifest = FileManifestReader(previous)
        self._replica_manifests = [FileManifestReader(other) for other in replica_manifests if other != previous]
        self._replica_has_previous = previous in replica_manifests  # at least one replica matches `previous`
        self._segments = segments
        self._since = 0
        self._is_consistent = True
        self._size = 0
        self._buffer = memoryview(bytearray(_READ_SIZE))
        self._hardlink_sources: dict[tuple[int, int], bytes] = {}  # first path, by device and inode
        self._recreated_files: set[bytes] = set()  # files whose hard links must be recreated
        # ancestors, and whether their metadata differs
        self._directory_stack: list[tuple[FileManifestEntry, bool]] = []
        self._dirty_directories: set[bytes] = set()  # directories with a changed child
        self._last_removed_path = b""

    def run(
        self, new: Path, key: bytes, *, sync_fd: int | None = None, ignore_timestamps: bool = False
    ) -> VolumeScanResult:
        """Scan the source and write the manifest `new`. Call `close` afterward to finalize the manifest.

        The file system of `sync_fd` is synced first. Set `ignore_timestamps` if file timestamps do not reveal all writes.
        """
        started, offset, steps = time.monotonic(), _wall_clock_offset(), self._segments.step_count
        self._since = self._previous_manifest.since
        if sync_fd is not None:
            self._since = time.time_ns() - _TIMESTAMP_SLACK_NS
            syncfs(sync_fd)
        if ignore_timestamps:
            self._since = 0
        self._fingerprinter = BlockFingerprinter(key)
        self._manifest_writer = FileManifestWriter(new, key)
        for item in self._source.walk(self._mark_inconsistent):
            self._visit(item)
        self._advance_manifests(None)
        self._leave_directories(None)
        self._segments.flush()
        if abs(_wall_clock_offset() - offset) > _CLOCK_STEP_THRESHOLD_NS:
            self._since, self._is_consistent = 0, False
        return VolumeScanResult(
            self._segments.step_count - steps, self._is_consistent, self._size, time.monotonic() - started
        )

    def close(self) -> None:
        self._manifest_writer.close(self._since)

    def _mark_inconsistent(self) -> None:
        self._is_consistent = False

    def _visit(self, item: DirectoryWalkEntry) -> None:
        previous, remotes = self._advance_manifests(item.path)
        self._leave_directories(item.path)
        try:
            entry = self._scan_entry(item, previous, remotes)
        except OSError as error:
            if error.errno not in _FILE_REPLACED_ERRNOS:
                raise
            self._is_consistent = False
            self._mark_parent_dirty(item.path)
            self._segments.add(RemovePathStep(item.path))
            return
        self._size += entry.size
        self._is_consistent = self._is_consistent and entry.ctime_ns < self._since
        self._manifest_writer.add(entry)

    def _scan_entry(
        self, item: DirectoryWalkEntry, previous: FileManifestEntry | None, remotes: Sequence[FileManifestEntry | None]
    ) -> FileManifestEntry:
        first = self._find_hardlink_source(item, previous)
        entry = previous if previous is not None and self._is_unchanged(previous, first, item.status) else None
        if (
            entry is not None
            and self._replica_has_previous
            and not (self._replica_manifests or first or entry.is_directory)
        ):
            return entry  # fast path for unchanged files
        is_file = entry.is_file if entry is not None else not first and _is_regular_file(item)
        if is_file and (
            entry is None
            or any(
                not remote or remote.fingerprints != entry.fingerprints or remote.hardlink_source for remote in remotes
            )
        ):
            return self._diff_file(item, remotes)
        if entry is None:
            entry = replace(self._source.read_entry(item), hardlink_source=first)
        if entry.is_directory:
            self._enter_directory(entry, remotes)
        else:
            self._diff_metadata(entry, remotes)
        return entry

    def _is_unchanged(self, previous: FileManifestEntry, first: bytes, status: os.stat_result | None) -> bool:
        if status is None:
            return True
        same = (previous.inode, previous.ctime_ns, previous.hardlink_source) == (
            status.st_ino,
            status.st_ctime_ns,
            first,
        )
        return same and previous.ctime_ns < self._previous_manifest.since

    def _find_hardlink_source(self, item: DirectoryWalkEntry, previous: FileManifestEntry | None) -> bytes:
        """Return the path at which the walk first saw this inode, or b"" if this is the first."""
        if item.status is None:
            return previous.hardlink_source if previous is not None else b""
        if item.status.st_nlink == 1 or not _is_regular_file(item):
            return b""
        first = self._hardlink_sources.setdefault((item.status.st_dev, item.status.st_ino), item.path)
        return first if first != item.path else b""

    # -- comparison with the replicas

    def _advance_manifests(self, path: bytes | None) -> tuple[FileManifestEntry | None, list[FileManifestEntry | None]]:
        """Return the previous entry for `path` and each replica's entry. Emit removals for the replica entries that were skipped."""
        skipped, previous = self._previous_manifest.advance_to(path)
        remotes = []
        if self._replica_has_previous:
            remotes.append(previous)
            self._emit_removals(skipped)
        for manifest in self._replica_manifests:
            skipped, remote = manifest.advance_to(path)
            remotes.append(remote)
            self._emit_removals(skipped)
        return previous, remotes

    def _emit_removals(self, skipped: Sequence[FileManifestEntry]) -> None:
        for entry in skipped:
            if not self._last_removed_path or not entry.path.startswith(self._last_removed_path + b"/"):
                self._last_removed_path = entry.path
                self._mark_parent_dirty(entry.path)
                self._segments.add(RemovePathStep(entry.path))

    def _mark_parent_dirty(self, path: bytes) -> None:
        self._dirty_directories.add(path.rpartition(b"/")[0])

    def _emit_create(self, entry: FileManifestEntry, *, recreate: bool = False) -> None:
        self._mark_parent_dirty(entry.path)
        self._segments.add(CreatePathStep(_strip_manifest_fields(entry), recreate))

    def _diff_metadata(self, entry: FileManifestEntry, remotes: Sequence[FileManifestEntry | None]) -> None:
        """Emit the steps for a link, a special file, or a regular file whose content is unchanged."""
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

    def _diff_file(self, item: DirectoryWalkEntry, remotes: Sequence[FileManifestEntry | None]) -> FileManifestEntry:
        fd, entry = self._source.open_file(item)
        try:
            if any(remote is None or not remote.is_file for remote in remotes):
                self._emit_create(
                    entry, recreate=any(remote is not None and remote.hardlink_source for remote in remotes)
                )
                self._recreated_files.add(entry.path)
            before = self._segments.step_count
            hashes = [remote.fingerprints if remote is not None and remote.is_file else b"" for remote in remotes]
            entry = self._diff_content(fd, entry, hashes)
            if self._segments.step_count > before or any(
                remote is None or remote.metadata() != entry.metadata() for remote in remotes
            ):
                self._segments.add(SetMetadataStep(_strip_manifest_fields(entry)))
            return entry
        finally:
            os.close(fd)

    def _diff_content(self, fd: int, entry: FileManifestEntry, remotes: Sequence[bytes]) -> FileManifestEntry:
        """Emit the blocks that differ. Return the entry with its fingerprints and the size that was actually read."""
        all_hashes, position = bytearray(), 0
        sparse = os.fstat(fd).st_blocks * 512 < entry.size
        while position < entry.size:
            hole = _hole_length(fd, position, entry.size) if sparse else 0
            view = self._buffer[: 0 if hole else os.preadv(fd, [self._buffer], position)]
            if not (hole or view):
                break
            blocks = range(0, len(view), BLOCK_SIZE)
            hashes = (
                ZERO_FINGERPRINT * -(-hole // BLOCK_SIZE)
                if hole
                else b"".join(self._fingerprinter.fingerprint(view[offset : offset + BLOCK_SIZE]) for offset in blocks)
            )
            start = len(all_hashes)
            self._emit_changed_blocks(
                entry.path,
                position,
                hole or len(view),
                hashes,
                [_slice_fingerprints(remote, start, len(hashes)) for remote in remotes],
                view,
            )
            all_hashes += hashes
            position += hole or len(view)
            if view and len(view) < _READ_SIZE:
                break
        return replace(entry, fingerprints=bytes(all_hashes), size=position)

    def _emit_changed_blocks(
        self, path: bytes, position: int, length: int, hashes: bytes, remotes: Sequence[bytes], view: memoryview
    ) -> None:
        """Emit the blocks that any replica lacks, merging adjacent blocks into one step."""
        if all(remote == hashes for remote in remotes):
            return
        run_start, kind = 0, None
        for index in range(0, len(hashes) + FINGERPRINT_SIZE, FINGERPRINT_SIZE):
            digest = hashes[index : index + FINGERPRINT_SIZE]
            differs = digest and any(remote[index : index + FINGERPRINT_SIZE] != digest for remote in remotes)
            next_kind = None if not differs else PunchHoleStep if digest == ZERO_FINGERPRINT else WriteFileDataStep
            if next_kind is kind:
                continue
            start, end = run_start // FINGERPRINT_SIZE * BLOCK_SIZE, min(index // FINGERPRINT_SIZE * BLOCK_SIZE, length)
            if kind is PunchHoleStep:
                self._segments.add(PunchHoleStep(path, position + start, end - start))
            elif kind is WriteFileDataStep:
                self._segments.add(WriteFileDataStep(path, position + start, end - start), view[start:end])
            run_start, kind = index, next_kind


def _is_regular_file(item: DirectoryWalkEntry) -> bool:
    return item.status is not None and stat.S_ISREG(item.status.st_mode)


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


def _slice_fingerprints(hashes: bytes, start: int, length: int) -> bytes:
    """Return a slice of the fingerprints, treating blocks past the end of the file as holes."""
    return hashes[start : start + length].ljust(length, b"\0")


def _hole_length(fd: int, position: int, size: int) -> int:
    """Return the length of the hole at `position`, rounded down to whole blocks unless it extends to the end of the file."""
    try:
        data = os.lseek(fd, position, os.SEEK_DATA)
    except OSError as error:
        if error.errno != errno.ENXIO:
            raise
        return size - position
    return (data - position) // BLOCK_SIZE * BLOCK_SIZE
