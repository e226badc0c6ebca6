"""Parses, writes and seeks in conmon's CRI log format.

Each record is "TIME STREAM FLAG text". Flag P marks a partial line and F the end of a line. worker/runtime/logs.py chooses the
files.
"""

from __future__ import annotations

import os
from datetime import datetime

from worker.runtime.base import LogLine

MAX_LINE_SIZE = 1 << 20  # bytes; longer lines are split into parts without a newline
_STREAM_NUMBERS = {b"stdout": 1, b"stderr": 2}
_TAIL_BLOCK_SIZE = 256 * 1024
_SAMPLE_SIZE = 64 * 1024  # bytes; larger than any record
_BISECT_THRESHOLD = 256 * 1024  # bytes; below this, reading is faster than bisecting


class CriLogParser:
    """Joins partial records into lines, per stream. Malformed records, such as those truncated by a crash, are skipped."""

    def __init__(self) -> None:
        self._remainder = b""
        self._partial_lines: dict[int, tuple[bytes, bytearray]] = {}  # stream → timestamp, data so far
        self._cached_second = self._cached_utc_offset = b""
        self._cached_nanos = 0

    def feed(self, data: bytes) -> list[LogLine]:
        """Return the lines that `data` completes."""
        records = (self._remainder + data).split(b"\n")
        self._remainder = records.pop()
        return [line for record in records if (line := self._parse_record(record)) is not None]

    def flush(self) -> list[LogLine]:
        """Return the buffered lines whose final record was never written."""
        parts, self._partial_lines = self._partial_lines, {}
        return [LogLine(self.parse_timestamp(time), stream, bytes(data)) for stream, (time, data) in parts.items()]

    def fork(self) -> CriLogParser:
        """Return an independent parser at the same position."""
        parser = CriLogParser()
        parser._remainder = self._remainder
        parser._partial_lines = {stream: (time, data.copy()) for stream, (time, data) in self._partial_lines.items()}
        return parser

    def _parse_record(self, record: bytes) -> LogLine | None:
        try:
            time, name, flag, data = record.split(b" ", 3)
            stream = _STREAM_NUMBERS[name]
        except (ValueError, KeyError):
            return None
        final = flag[:1] == b"F"
        if not final or stream in self._partial_lines:
            return self._join_partial(stream, time, data, final)
        return LogLine(self.parse_timestamp(time), stream, data + b"\n")

    def _join_partial(self, stream: int, time: bytes, data: bytes, final: bool) -> LogLine | None:
        first, joined = self._partial_lines.setdefault(stream, (time, bytearray()))
        joined += data + b"\n" * final
        if not final and len(joined) < MAX_LINE_SIZE:
            return None
        del self._partial_lines[stream]
        return LogLine(self.parse_timestamp(first), stream, bytes(joined))

    def parse_timestamp(self, time: bytes) -> int:
        """Convert a timestamp such as "2026-01-31T12:00:00.123456789+00:00" to nanoseconds since the epoch."""
        second, digits, offset = time[:19], time[20:29], time[29:]
        if second != self._cached_second or offset != self._cached_utc_offset:
            self._cached_second, self._cached_utc_offset = second, offset
            try:
                self._cached_nanos = int(datetime.fromisoformat((second + offset).decode()).timestamp()) * 1_000_000_000
            except ValueError:
                self._cached_nanos = 0
        return self._cached_nanos + (int(digits) if digits.isdigit() else 0)


def encode_cri_records(stream: int, data: bytes, at: datetime) -> bytes:
    """Encode a stream's output at time `at` (UTC) as conmon would."""
    name = next(name for name, number in _STREAM_NUMBERS.items() if number == stream)
    head = f"{at:%Y-%m-%dT%H:%M:%S.%f}000+00:00 ".encode() + name
    *lines, rest = data.split(b"\n")
    return b"".join(
        [*(head + b" F " + line + b"\n" for line in lines), *([head + b" P " + rest + b"\n"] if rest else [])]
    )


class LogTailScanner:
    """Finds the start of a log's last `lines` lines, reading backward. Only a newline ends a line, which can span files."""

    def __init__(self, lines: int) -> None:
        self._lines = lines
        self._count = 0
        self.is_done = False

    def scan_block(self, fd: int, end: int) -> int:
        """Scan the records just before offset `end`, and return the offset of the first that belongs to the tail. Blocking.

        Until `is_done`, continue from that offset, or from the end of the next older file if it is 0.
        """
        position = max(end - _TAIL_BLOCK_SIZE, 0)
        block = os.pread(fd, end - position, position)
        start = _next_record_offset(block) if position else 0  # the first record starts in the previous block
        if start == len(block):
            return position  # no record is this long

        cursor = len(block)
        while cursor > start:
            record_start = block.rfind(b"\n", 0, cursor - 1) + 1
            is_final = is_final_record(block[record_start:cursor])
            if is_final and self._count >= self._lines:
                self.is_done = True
                break
            if is_final or not self._count:  # the last line may be unfinished
                self._count += 1
            cursor = record_start
        return position + cursor


def is_final_record(record: bytes) -> bool:
    fields = record.split(b" ", 3)
    return len(fields) == 4 and fields[2][:1] == b"F"


def has_log_record_before(fd: int, nanos: int) -> bool:
    """Return whether the first record is older than `nanos` (nanoseconds since the epoch). False for an empty file."""
    first = _next_timestamp(fd, 0)
    return first is not None and first < nanos


def find_log_offset_since(fd: int, since: int) -> int:
    """Bisect the time-ordered file for a record boundary shortly before the first record at or after `since`.

    The margin covers lines that started long before their final part.
    """
    low, high = 0, os.fstat(fd).st_size
    while high - low > _BISECT_THRESHOLD:
        middle = (low + high) // 2
        timestamp = _next_timestamp(fd, middle)
        if timestamp is not None and timestamp < since:
            low = middle
        else:
            high = middle
    start = low - 2 * MAX_LINE_SIZE
    return start + _next_record_offset(os.pread(fd, _SAMPLE_SIZE, start)) if start > 0 else 0


def _next_timestamp(fd: int, position: int) -> int | None:
    """Return the timestamp of the first whole record after `position`, or None if the sampled bytes contain none."""
    block = os.pread(fd, _SAMPLE_SIZE, position)
    start = _next_record_offset(block) if position else 0
    for record in block[start:].split(b"\n"):
        time, _, rest = record.partition(b" ")
        if rest.startswith((b"stdout ", b"stderr ")) and (nanos := CriLogParser().parse_timestamp(time)):
            return nanos
    return None


def _next_record_offset(block: bytes) -> int:
    return block.find(b"\n") + 1
