"""Persists assignments as a journal: one complete set, followed by incremental updates.

An update costs only its own size, however large the set is. The file is rewritten once it has doubled in size. Each frame is
[length, CRC-32 of the payload][payload], and everything from the first torn frame onward is ignored.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import replace

from common.fs.durable import append_file, write_file_atomically
from common.protocol.wire import Assignments, Complete, Incremental, encode

JOURNAL_FILE = Path("session") / "assignments"  # under the root
ASSIGNMENT_KINDS = tuple(field.name for field in msgspec.structs.fields(Assignments))
MIN_APPEND_BUDGET = 64 << 10  # bytes that may be appended, however small the first frame is
_FRAME_HEADER = struct.Struct("<II")
_decode = msgspec.msgpack.Decoder(Complete | Incremental).decode


class AssignmentJournal:
    """Reads and writes the journal file. All methods block."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._append_budget = 0  # bytes; 0 if the end of the file may be torn

    def load(self) -> Assignments:
        """Return the stored assignments, which are empty if the file is missing or unreadable."""
        self._append_budget = 0
        try:
            return decode_journal(self._path.read_bytes())
        except (OSError, msgspec.MsgspecError):
            return Assignments()

    def save(self, assignments: Assignments, updates: Sequence[Incremental] | None) -> None:
        """Persist `assignments`. `updates` holds the updates since the last call, or None to force a rewrite.

        Raises OSError, in which case the previously stored state remains.
        """
        data = b"".join(map(_encode_frame, updates or ()))
        if updates is None or len(data) > self._append_budget:
            self._rewrite(assignments)
        elif data:
            budget, self._append_budget = self._append_budget, 0
            append_file(self._path, data)
            self._append_budget = budget - len(data)

    def _rewrite(self, assignments: Assignments) -> None:
        self._append_budget = 0
        data = _encode_frame(Complete(sequence=0, assignments=assignments))
        self._path.parent.mkdir(parents=True, exist_ok=True)
        write_file_atomically(self._path, data)
        self._append_budget = max(len(data), MIN_APPEND_BUDGET)


def decode_journal(data: bytes) -> Assignments:
    """Return the assignments in the content of a journal file. Raises MsgspecError."""
    current = Assignments()
    for message in _decode_frames(data):
        current = message.assignments if isinstance(message, Complete) else merge_assignments(current, message)
    return current


def merge_assignments(current: Assignments, message: Incremental) -> Assignments:
    """Apply an incremental update. Unchanged kinds keep their dict objects, so consumers can compare by identity."""
    merged: dict[str, dict[str, Any]] = {}
    for kind in ASSIGNMENT_KINDS:
        changed, removed = getattr(message.changed, kind), message.removed.get(kind, ())
        if changed or removed:
            objects = merged[kind] = {**getattr(current, kind), **changed}
            for key in removed:
                objects.pop(key, None)
    return replace(current, **merged)


def _encode_frame(message: Complete | Incremental) -> bytes:
    payload = encode(message)
    return _FRAME_HEADER.pack(len(payload), zlib.crc32(payload)) + payload


def _decode_frames(data: bytes) -> Iterator[Complete | Incremental]:
    view = memoryview(data)
    while len(view) >= _FRAME_HEADER.size:
        length, crc = _FRAME_HEADER.unpack_from(view)
        payload, view = view[_FRAME_HEADER.size : _FRAME_HEADER.size + length], view[_FRAME_HEADER.size + length :]
        if len(payload) < length or zlib.crc32(payload) != crc:
            return
        yield _decode(payload)
