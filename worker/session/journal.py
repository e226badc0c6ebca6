"""The assignments on disk, as the messages that told them: what they all are, then what changed, each message once.

A message costs what it brings, however much the node has. The file is written anew when it has grown to twice its size.
Frame: [length, CRC-32 of the payload][payload]; after the first frame that is torn nothing counts.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Iterator, Sequence
from pathlib import Path

import msgspec

from common.durable import append_file, write_file
from common.wire import Assignments, Complete, Incremental, encode

MIN_APPEND_BUDGET = 64 << 10  # bytes that may follow the first frame, however small that is
_FRAME_HEADER = struct.Struct("<II")
_decode = msgspec.msgpack.Decoder(Complete | Incremental).decode


class AssignmentJournal:
    """All methods block."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._append_budget = 0  # bytes that may still be appended; none where the file's end is not known to be whole

    def load(self) -> list[Complete | Incremental]:
        """The messages; none where there is no file, or nothing in it can be read."""
        self._append_budget = 0
        try:
            return [*_decode_frames(self._path.read_bytes())]
        except (OSError, msgspec.MsgspecError):
            return []

    def save(self, whole: Assignments, news: Sequence[Incremental] | None) -> None:
        """Make `whole` durable. `news`: the messages since the last call that led to it, None where they do not say it all.
        Raises OSError; what is on disk is then what was."""
        data = b"".join(map(_encode_frame, news or ()))
        if news is None or len(data) > self._append_budget:
            self._rewrite(whole)
        elif data:
            room, self._append_budget = self._append_budget, 0
            append_file(self._path, data)
            self._append_budget = room - len(data)

    def _rewrite(self, whole: Assignments) -> None:
        self._append_budget = 0
        data = _encode_frame(Complete(sequence=0, assignments=whole))
        self._path.parent.mkdir(parents=True, exist_ok=True)
        write_file(self._path, data)
        self._append_budget = max(len(data), MIN_APPEND_BUDGET)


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
