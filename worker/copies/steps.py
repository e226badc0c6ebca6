"""What makes one folder like another: steps in files of limited size. Each step says how something is to be, never how to change it, so
all of them may be done again after a crash."""

from __future__ import annotations

import os
import struct
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import BinaryIO

import msgspec

from common.errors import NoSpace
from worker.copies.entries import ManifestEntry

SEGMENT_SIZE = 64 << 20  # bytes after which a new file begins
MAX_PENDING_SEGMENTS = 4  # files that may wait to be sent before the writer waits, too
_LENGTH = struct.Struct(">I")
_DISK_RESERVE = 1 << 30  # bytes that stay free, or a twentieth of the disk
_BACKPRESSURE_POLL_INTERVAL = 0.02


class Step(msgspec.Struct, frozen=True, array_like=True, tag=True):
    pass


class Gone(Step, frozen=True, array_like=True):
    """Nothing is at `path`."""

    path: bytes


class Made(Step, frozen=True, array_like=True):
    """Something of the entry's kind is there. `anew`: not what was there before, which other names may lead to."""

    entry: ManifestEntry
    anew: bool = False


class Data(Step, frozen=True, array_like=True):
    """So many bytes of the file follow this step."""

    path: bytes
    offset: int
    length: int


class Hole(Step, frozen=True, array_like=True):
    path: bytes
    offset: int
    length: int


class Finished(Step, frozen=True, array_like=True):
    """It has the entry's size, owner, mode, attributes and times."""

    entry: ManifestEntry


AnyStep = Gone | Made | Data | Hole | Finished


class SegmentWriter:
    """Writes steps to the files 1, 2, … of a folder, and calls `ready` with the number of each one that is complete.

    `patient`: wait while others are still to be sent.
    """

    def __init__(self, folder: Path, ready: Callable[[int], None]) -> None:
        self.backpressure = True
        self.segment_count = 0
        self.step_count = 0
        self._directory = folder
        self._on_segment_ready = ready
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
        if self._size >= SEGMENT_SIZE:
            self.flush()

    def flush(self) -> None:
        """Have the file that was begun complete."""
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


def require_free_space(folder: Path, size: int = 0, what: str = "a copy of the volume") -> None:
    """Raises NoSpace where so many bytes more would take the last of the disk: that is for services."""
    found = os.statvfs(folder)
    free = found.f_bavail * found.f_frsize
    if free - size < reserved_bytes(found):
        raise NoSpace(f"the disk has {free >> 20} MiB left, too few for {what}: free some space")


def reserved_bytes(disk: os.statvfs_result) -> int:
    """Bytes that copies leave free."""
    return min(_DISK_RESERVE, disk.f_blocks * disk.f_frsize // 20)


def read_steps(path: Path) -> Iterator[tuple[AnyStep, BinaryIO]]:
    """Each step, with the file at the bytes that follow it: who reads has to take them."""
    decoder = msgspec.msgpack.Decoder(AnyStep)
    with path.open("rb", buffering=1 << 20) as file:
        while head := file.read(_LENGTH.size):
            yield decoder.decode(file.read(_LENGTH.unpack(head)[0])), file
