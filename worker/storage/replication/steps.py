"""Defines replication steps, the operations that update a replica, and the size-limited segment files that carry them.

Each step states a result instead of a relative change, so steps can be replayed after a crash.
"""

from __future__ import annotations

import os
import struct
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import BinaryIO

import msgspec

from common.errors import NoSpace
from worker.storage.replication.manifest import FileManifestEntry
from worker.volumes.pool.space import measure_filesystem

SEGMENT_SIZE = 64 << 20  # bytes
MAX_SEGMENT_STEPS = 10_000  # a new replica must apply each segment before its request times out
MAX_PENDING_SEGMENTS = 4  # backpressure limit for the writer
_LENGTH = struct.Struct(">I")
_DISK_RESERVE = 1 << 30  # bytes kept free, capped at 5% of the disk
_BACKPRESSURE_POLL_INTERVAL = 0.02


class ReplicationStep(msgspec.Struct, frozen=True, array_like=True, tag=True):
    pass


class RemovePathStep(ReplicationStep, frozen=True, array_like=True, tag="Gone"):
    """Removes `path`."""

    path: bytes


class CreatePathStep(ReplicationStep, frozen=True, array_like=True, tag="Made"):
    """Creates an object of the entry's type. `recreate` forces a new inode, because the existing one may have other hard links."""

    entry: FileManifestEntry
    recreate: bool = False


class WriteFileDataStep(ReplicationStep, frozen=True, array_like=True, tag="Data"):
    """Writes the `length` bytes that follow this step in the segment to `path`, at `offset`."""

    path: bytes
    offset: int
    length: int


class PunchHoleStep(ReplicationStep, frozen=True, array_like=True, tag="Hole"):
    path: bytes
    offset: int
    length: int


class SetMetadataStep(ReplicationStep, frozen=True, array_like=True, tag="Finished"):
    """Sets the entry's size, owner, mode, extended attributes and timestamps."""

    entry: FileManifestEntry


AnyStep = RemovePathStep | CreatePathStep | WriteFileDataStep | PunchHoleStep | SetMetadataStep


class ReplicationSegmentWriter:
    """Writes steps to segment files named 1, 2, … and calls `on_segment` with the number of each completed segment.
    While `backpressure` is set, it blocks when too many segments are waiting to be sent.
    """

    def __init__(self, directory: Path, on_segment: Callable[[int], None]) -> None:
        self.backpressure = True
        self.segment_count = 0
        self.step_count = 0
        self._directory = directory
        self._on_segment_ready = on_segment
        self._encoder = msgspec.msgpack.Encoder()
        self._file: BinaryIO | None = None
        self._size = 0

    def add(self, step: AnyStep, data: memoryview | None = None) -> None:
        file = self._file or self._open_segment()
        head = self._encoder.encode(step)
        file.write(_LENGTH.pack(len(head)))
        file.write(head)
        self._size += len(head)
        self.step_count += 1
        if data is not None:
            file.write(data)
            self._size += len(data)
        if self._size >= SEGMENT_SIZE or self.step_count % MAX_SEGMENT_STEPS == 0:
            self.flush()

    def flush(self) -> None:
        """Complete the current segment, if one is open."""
        if self._file is not None:
            self._file.close()
            self._file = None
            self._on_segment_ready(self.segment_count)

    def _open_segment(self) -> BinaryIO:
        while self.backpressure and len(os.listdir(self._directory)) >= MAX_PENDING_SEGMENTS:
            time.sleep(_BACKPRESSURE_POLL_INTERVAL)
        require_free_space(self._directory)
        self.segment_count += 1
        self._size = 0
        self._file = (self._directory / str(self.segment_count)).open("xb", buffering=1 << 20)
        return self._file


def require_free_space(directory: Path, size: int = 0, purpose: str = "volume replication") -> None:
    """Raise NoSpace if writing `size` more bytes would use the disk space reserved for services."""
    disk = measure_filesystem(directory)
    free = disk.f_bavail * disk.f_frsize
    if free - size < reserved_disk_bytes(disk):
        raise NoSpace(f"not enough disk space for {purpose} ({free >> 20} MiB available): free some space")


def reserved_disk_bytes(disk: os.statvfs_result) -> int:
    """Return the number of bytes that replication, backups and background downloads must leave free for applications."""
    return min(_DISK_RESERVE, disk.f_blocks * disk.f_frsize // 20)


def read_replication_steps(path: Path) -> Iterator[tuple[AnyStep, BinaryIO]]:
    """Yield each step with the file positioned at its payload, which the caller must consume."""
    decoder = msgspec.msgpack.Decoder(AnyStep)
    with path.open("rb", buffering=1 << 20) as file:
        while head := file.read(_LENGTH.size):
            yield decoder.decode(file.read(_LENGTH.unpack(head)[0])), file
