"""Splits the daemon's multiplexed stream into stdout and stderr.

A frame consists of a stream byte (1 stdout, 2 stderr, 3 daemon error), three zero bytes, a 4-byte length and the payload.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator

from cli.api.errors import CliError

STDOUT, STDERR, _DAEMON_ERROR = 1, 2, 3
_HEADER_SIZE = 8


class StdioFrameDecoder:
    """Parses frames into (stream, payload) without I/O. A payload that arrives in parts is also yielded in parts."""

    def __init__(self) -> None:
        self._header = b""
        self._stream = 0
        self._remaining = 0

    def feed(self, data: bytes) -> Iterator[tuple[int, bytes]]:
        """Yield the payloads in `data`. Raises CliError if it is not a multiplexed stream."""
        while data:
            if not self._remaining:
                data = self._read_header(data)
                continue
            payload, data = data[: self._remaining], data[self._remaining :]
            self._remaining -= len(payload)
            yield self._stream, payload

    def _read_header(self, data: bytes) -> bytes:
        need = _HEADER_SIZE - len(self._header)
        self._header += data[:need]
        if len(self._header) == _HEADER_SIZE:
            if self._header[1:4] != b"\0\0\0" or self._header[0] > _DAEMON_ERROR:
                raise CliError(f"the daemon's stream is not multiplexed: unexpected {self._header!r}")
            self._stream = self._header[0]
            self._remaining = int.from_bytes(self._header[4:], "big")
            self._header = b""
        return data[need:]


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
        raise CliError(f"error from daemon in stream: {payload.decode(errors='replace')}")
    write_all(2 if stream == STDERR else 1, payload)
