"""Splits the daemon's multiplexed stream into stdout and stderr.

A frame consists of a stream byte (1 stdout, 2 stderr, 3 daemon error), three zero bytes, a 4-byte length and the payload.
"""

from __future__ import annotations

import os
import struct
from collections.abc import Iterable, Iterator

from cli.api.errors import CliError

STDOUT, STDERR, _DAEMON_ERROR = 1, 2, 3
_HEADER = struct.Struct(">II")
_STREAM_BY_TAG = {stream << 24: stream for stream in range(_DAEMON_ERROR + 1)}  # by the header's first four bytes

FrameRun = tuple[int, list[bytes]]  # a stream, and the payloads of its consecutive frames


class StdioFrameDecoder:
    """Parses frames into (stream, payload) without I/O.

    Consecutive payloads of a stream are joined, and a payload that arrives in parts is also yielded in parts.
    """

    def __init__(self) -> None:
        self._header = b""  # the part of the next header that has arrived
        self._stream = 0
        self._remaining = 0  # bytes missing from the current payload

    def feed(self, data: bytes) -> Iterator[tuple[int, bytes]]:
        """Yield the payloads in `data`. Raises CliError if it is not a multiplexed stream."""
        if payload := data[: self._remaining]:
            self._remaining -= len(payload)
            yield self._stream, payload

        runs, rest = _split_frames(self._header + data[len(payload) :])
        if len(rest) < _HEADER.size:
            self._header = rest
        else:
            self._header = b""
            self._stream = rest[0]
            self._remaining = _HEADER.size + _HEADER.unpack_from(rest)[1] - len(rest)
            runs.append((self._stream, [rest[_HEADER.size :]]))

        for stream, payloads in runs:
            if payload := b"".join(payloads):
                yield stream, payload


def read_whole_frames(chunks: Iterable[bytes]) -> Iterator[FrameRun]:
    """Yield the frames as they become complete. Raises CliError if the stream is not multiplexed or reports an error."""
    rest = b""
    for chunk in chunks:
        runs, rest = _split_frames(rest + chunk)
        for stream, payloads in runs:
            if stream == _DAEMON_ERROR:
                raise _stream_error(b"".join(payloads))
            yield stream, payloads


def _split_frames(data: bytes) -> tuple[list[FrameRun], bytes]:
    """Return the complete frames in `data`, and the bytes after them. The loop runs once for each line of a log."""
    runs: list[FrameRun] = []
    payloads: list[bytes] = []
    previous_tag = -1
    unpack_header = _HEADER.unpack_from
    header_size = _HEADER.size
    size = len(data)

    position = 0
    while (start := position + header_size) <= size:
        tag, length = unpack_header(data, position)
        if tag not in _STREAM_BY_TAG:
            raise CliError(f"the daemon's stream is not multiplexed: unexpected {data[position:start]!r}")
        if (end := start + length) > size:
            break
        if tag != previous_tag:
            previous_tag = tag
            payloads = []
            runs.append((_STREAM_BY_TAG[tag], payloads))
        payloads.append(data[start:end])
        position = end
    return runs, data[position:]


def write_all(fd: int, data: bytes) -> None:
    view = memoryview(data)
    while view:
        view = view[os.write(fd, view) :]


def demux_frames_to_stdio(chunks: Iterable[bytes]) -> None:
    """Write a multiplexed stream to this process's stdout and stderr."""
    decoder = StdioFrameDecoder()
    for chunk in chunks:
        for stream, payload in decoder.feed(chunk):
            write_frame_to_stdio(stream, payload)


def copy_raw_to_stdout(chunks: Iterable[bytes]) -> None:
    for chunk in chunks:
        write_all(1, chunk)


def write_frame_to_stdio(stream: int, payload: bytes) -> None:
    if stream == _DAEMON_ERROR:
        raise _stream_error(payload)
    write_all(2 if stream == STDERR else 1, payload)


def _stream_error(payload: bytes) -> CliError:
    return CliError(f"error from daemon in stream: {payload.decode(errors='replace')}")
