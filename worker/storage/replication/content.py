"""Reads the blocks of a file that may have changed, and emits those that a replica lacks."""

from __future__ import annotations

import errno
import os
from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby

from worker.storage.replication.extents import ByteRange, merge_ranges
from worker.storage.replication.index import CHUNK_SIZE, CURRENT, VolumeIndex
from worker.storage.replication.manifest import (
    BLOCK_SIZE,
    FINGERPRINT_SIZE,
    ZERO_FINGERPRINT,
    BlockFingerprinter,
    FileManifestEntry,
)
from worker.storage.replication.steps import PunchHoleStep, ReplicationSegmentWriter, WriteFileDataStep

_PREFETCHED_RANGES = 256


class FileBlockReader:
    def __init__(self, key: bytes) -> None:
        self._fingerprint = BlockFingerprinter(key).fingerprint
        self._buffer = memoryview(bytearray(CHUNK_SIZE))

    def read(self, fd: int, size: int, ranges: Iterable[ByteRange]) -> Iterator[tuple[int, memoryview, bytes]]:
        """Yield the offset, data and fingerprints of the blocks that overlap the ranges, in pieces that stay within a chunk."""
        aligned = ((start - start % BLOCK_SIZE, min(end + -end % BLOCK_SIZE, size)) for start, end in ranges)
        for start, end in _iter_prefetched(fd, merge_ranges(aligned)):
            offset = start
            while offset < end:
                data = self._buffer[: min(end - offset, CHUNK_SIZE - offset % CHUNK_SIZE)]
                _read_padded(fd, data, offset)
                blocks = range(0, len(data), BLOCK_SIZE)
                yield offset, data, b"".join(self._fingerprint(data[block : block + BLOCK_SIZE]) for block in blocks)
                offset += len(data)

    def fingerprint_file(self, fd: int, size: int) -> bytes:
        result = bytearray(-(-size // BLOCK_SIZE) * FINGERPRINT_SIZE)
        for offset, _, fingerprints in self.read(fd, size, _iter_data_ranges(fd, size)):
            start = offset // BLOCK_SIZE * FINGERPRINT_SIZE
            result[start : start + len(fingerprints)] = fingerprints
        return bytes(result)


class FileContentDiffer:
    """Compares files with the replicas' `snapshots`, and records their new fingerprints in the index."""

    def __init__(self, index: VolumeIndex, snapshots: Sequence[str], segments: ReplicationSegmentWriter) -> None:
        self._index = index
        self._snapshots = snapshots
        self._segments = segments
        self._reader = FileBlockReader(index.fingerprint_key)

    def diff(self, fd: int, entry: FileManifestEntry, changed: Sequence[ByteRange] | None) -> None:
        """Emit a file's data. It differs from the index only in the ranges `changed`, or anywhere if that is None."""
        path = entry.path
        self._index.truncate_fingerprints(path, entry.size)
        if changed is None:
            had_data = (
                (chunk * CHUNK_SIZE, (chunk + 1) * CHUNK_SIZE) for chunk in self._index.list_chunks(CURRENT, path)
            )
            changed = [*_iter_data_ranges(fd, entry.size), *had_data]

        for offset, data, fingerprints in self._reader.read(
            fd, entry.size, [*changed, *self._iter_lagging_ranges(path)]
        ):
            chunk = offset // CHUNK_SIZE
            start = offset % CHUNK_SIZE // BLOCK_SIZE * FINGERPRINT_SIZE
            end = start + len(fingerprints)
            remotes = [self._index.get_fingerprints(snapshot, path, chunk)[start:end] for snapshot in self._snapshots]
            self._emit_blocks(path, offset, data, fingerprints, remotes)
            old = self._index.get_fingerprints(CURRENT, path, chunk)
            self._index.replace_fingerprints(path, chunk, old, old[:start] + fingerprints + old[end:])

    def _iter_lagging_ranges(self, path: bytes) -> Iterator[ByteRange]:
        """Yield the ranges that changed in syncs that a replica has missed."""
        for snapshot in {*self._snapshots} - {CURRENT}:
            for chunk in self._index.list_chunks(snapshot, path):
                current = self._index.get_fingerprints(CURRENT, path, chunk)
                remote = self._index.get_fingerprints(snapshot, path, chunk)
                for start, end, _ in _iter_differing_runs(current, [remote]):
                    yield chunk * CHUNK_SIZE + start, chunk * CHUNK_SIZE + end

    def _emit_blocks(
        self, path: bytes, offset: int, data: memoryview, fingerprints: bytes, remotes: Sequence[bytes]
    ) -> None:
        for start, end, is_hole in _iter_differing_runs(fingerprints, remotes):
            run = data[start:end]
            if is_hole:
                self._segments.add(PunchHoleStep(path, offset + start, len(run)))
            else:
                self._segments.add(WriteFileDataStep(path, offset + start, len(run)), run)


def _iter_differing_runs(fingerprints: bytes, remotes: Sequence[bytes]) -> Iterator[tuple[int, int, bool]]:
    """Yield the start and end in bytes of each run of blocks that any remote lacks, and whether the run is all zeros."""
    if all(remote == fingerprints for remote in remotes):
        return

    def classify(position: int) -> tuple[bool, bool]:
        fingerprint = fingerprints[position : position + FINGERPRINT_SIZE]
        return all(remote.startswith(fingerprint, position) for remote in remotes), fingerprint == ZERO_FINGERPRINT

    start = 0
    for (is_equal, is_hole), run in groupby(range(0, len(fingerprints), FINGERPRINT_SIZE), classify):
        end = start + len([*run]) * BLOCK_SIZE
        if not is_equal:
            yield start, end, is_hole
        start = end


def _iter_prefetched(fd: int, ranges: Sequence[ByteRange]) -> Iterator[ByteRange]:
    """Yield the ranges, and request them from the disk in batches. On a busy disk, each separate read would wait for its turn."""
    for first in range(0, len(ranges), _PREFETCHED_RANGES):
        batch = ranges[first : first + _PREFETCHED_RANGES]
        for start, end in batch[1:]:
            os.posix_fadvise(fd, start, min(end - start, CHUNK_SIZE), os.POSIX_FADV_WILLNEED)
        yield from batch


def _read_padded(fd: int, buffer: memoryview, offset: int) -> None:
    """Fill the buffer, with zeros if the file has been truncated meanwhile."""
    while buffer and (count := os.preadv(fd, [buffer], offset)):
        buffer = buffer[count:]
        offset += count
    buffer[:] = bytes(len(buffer))


def _iter_data_ranges(fd: int, size: int) -> Iterator[ByteRange]:
    if os.fstat(fd).st_blocks * 512 >= size:
        yield 0, size
        return
    end = 0
    try:
        while end < size:
            start = os.lseek(fd, end, os.SEEK_DATA)
            end = os.lseek(fd, start, os.SEEK_HOLE)
            yield start, end
    except OSError as error:
        if error.errno != errno.ENXIO:  # only a hole remains
            raise
