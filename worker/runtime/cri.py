"""The CRI log format that conmon writes: "TIME STREAM FLAG text", where flag P is a part of a line and F its end.

Bytes in, whole lines out; and where in an open file certain lines begin. Which files, is logs.py's.
"""

from __future__ import annotations

import os
from datetime import datetime

from worker.runtime.base import LogLine

MAX_LINE_SIZE = 1 << 20  # bytes; a longer line comes in several pieces without a newline
_STREAM_NUMBERS = {b"stdout": 1, b"stderr": 2}
_TAIL_BLOCK_SIZE = 256 * 1024
_SAMPLE_SIZE = 64 * 1024  # bytes; more than one record has
_BISECT_THRESHOLD = 256 * 1024  # bytes that are quicker read than searched


class CriParser:
    """Joins the parts of lines, separately for each stream. A record that is no CRI (torn by a crash) is left out."""

    def __init__(self) -> None:
        self._remainder = b""
        self._partial_lines: dict[int, tuple[bytes, bytearray]] = {}  # stream → time, data so far
        self._cached_second = self._cached_utc_offset = b""
        self._cached_nanos = 0

    def feed(self, data: bytes) -> list[LogLine]:
        """The lines that end in `data`."""
        records = (self._remainder + data).split(b"\n")
        self._remainder = records.pop()
        return [line for record in records if (line := self._parse_record(record)) is not None]

    def flush(self) -> list[LogLine]:
        """What is left of lines whose end was never written."""
        parts, self._partial_lines = self._partial_lines, {}
        return [LogLine(self.parse_timestamp(time), stream, bytes(data)) for stream, (time, data) in parts.items()]

    def _parse_record(self, record: bytes) -> LogLine | None:
        try:
            time, name, flag, data = record.split(b" ", 3)
            stream = _STREAM_NUMBERS[name]
        except (ValueError, KeyError):
            return None
        whole = flag[:1] == b"F"
        if not whole or stream in self._partial_lines:
            return self._join_partial(stream, time, data, whole)
        return LogLine(self.parse_timestamp(time), stream, data + b"\n")

    def _join_partial(self, stream: int, time: bytes, data: bytes, whole: bool) -> LogLine | None:
        first, joined = self._partial_lines.setdefault(stream, (time, bytearray()))
        joined += data + b"\n" * whole
        if not whole and len(joined) < MAX_LINE_SIZE:
            return None
        del self._partial_lines[stream]
        return LogLine(self.parse_timestamp(first), stream, bytes(joined))

    def parse_timestamp(self, time: bytes) -> int:
        """Nanoseconds since the epoch of "2026-01-31T12:00:00.123456789+00:00"."""
        second, digits, offset = time[:19], time[20:29], time[29:]
        if second != self._cached_second or offset != self._cached_utc_offset:
            self._cached_second, self._cached_utc_offset = second, offset
            try:
                self._cached_nanos = int(datetime.fromisoformat((second + offset).decode()).timestamp()) * 1_000_000_000
            except ValueError:
                self._cached_nanos = 0
        return self._cached_nanos + (int(digits) if digits.isdigit() else 0)


def encode_cri_records(stream: int, data: bytes, at: datetime) -> bytes:
    """What a stream said at a time (UTC), as conmon would have written it."""
    name = next(name for name, number in _STREAM_NUMBERS.items() if number == stream)
    head = f"{at:%Y-%m-%dT%H:%M:%S.%f}000+00:00 ".encode() + name
    *whole, rest = data.split(b"\n")
    return b"".join(
        [*(head + b" F " + line + b"\n" for line in whole), *([head + b" P " + rest + b"\n"] if rest else [])]
    )


def find_tail_offset(fd: int, lines: int) -> tuple[int, int]:
    """Where the last `lines` lines of a file begin, and how many of them it does not have. Reads from the end only."""
    position, rest, found = os.fstat(fd).st_size, b"", 0
    while position > 0:
        step = min(_TAIL_BLOCK_SIZE, position)
        position -= step
        block = os.pread(fd, step, position) + rest
        cut = block.find(b"\n") + 1 if position else 0  # a block's first record began in the block before
        end = position + len(block)
        for record in reversed(block[cut:].splitlines(keepends=True)):
            whole = _is_final_record(record)
            if whole and found >= lines:
                return end, 0
            found += 1 if whole or not found else 0
            end -= len(record)
        rest = block[:cut]
    return 0, max(0, lines - found)


def _is_final_record(record: bytes) -> bool:
    fields = record.split(b" ", 3)
    return len(fields) == 4 and fields[2][:1] == b"F"


def has_record_before(fd: int, moment: int) -> bool:
    """Whether the file's first record is older than `moment`, in nanoseconds since the epoch; an empty file's is not."""
    first = _next_timestamp(fd, 0)
    return first is not None and first < moment


def find_since_offset(fd: int, moment: int) -> int:
    """Where a record begins, somewhat before the first one of `moment` or later: a line may have begun long before its last part.

    Found by halves, since a file's lines are in order of time.
    """
    low, high = 0, os.fstat(fd).st_size
    while high - low > _BISECT_THRESHOLD:
        middle = (low + high) // 2
        found = _next_timestamp(fd, middle)
        if found is not None and found < moment:
            low = middle
        else:
            high = middle
    start = low - 2 * MAX_LINE_SIZE
    return start + _next_record_offset(os.pread(fd, _SAMPLE_SIZE, start)) if start > 0 else 0


def _next_timestamp(fd: int, position: int) -> int | None:
    """Of the first whole record from there on; None where the next bytes have none."""
    block = os.pread(fd, _SAMPLE_SIZE, position)
    begin = _next_record_offset(block) if position else 0
    for record in block[begin:].splitlines():
        time, _, rest = record.partition(b" ")
        if rest.startswith((b"stdout ", b"stderr ")) and (nanos := CriParser().parse_timestamp(time)):
            return nanos
    return None


def _next_record_offset(block: bytes) -> int:
    return block.find(b"\n") + 1
