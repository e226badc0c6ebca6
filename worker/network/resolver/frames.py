"""Frames control messages between the daemon and the resolver: length-prefixed JSON on a stream socket that also passes descriptors.

Both sides import this module, so it must not import anything that the resolver does not need.
"""

from __future__ import annotations

import json
import os
import socket
from collections.abc import Iterator
from typing import Any

PROTOCOL_VERSION = 2  # the daemon replaces a resolver with a different version
MAX_MESSAGE_SIZE = 256 << 20
_LENGTH_PREFIX_SIZE = 4
_MAX_FDS_PER_READ = 64
_READ_SIZE = 1 << 16

Message = dict[str, Any]


def encode_control_frame(message: Message) -> bytes:
    data = json.dumps(message, separators=(",", ":")).encode()
    return len(data).to_bytes(_LENGTH_PREFIX_SIZE, "big") + data


class ControlFrameReader:
    """Buffers received bytes and file descriptors until they form complete messages."""

    def __init__(self) -> None:
        self._data = bytearray()
        self.fds: list[int] = []

    def read(self, sock: socket.socket) -> bool:
        """Read the available data. Return False at EOF. Raises BlockingIOError or OSError."""
        data, fds, _, _ = socket.recv_fds(sock, _READ_SIZE, _MAX_FDS_PER_READ)
        self.fds += fds
        self._data += data
        return bool(data)

    def messages(self) -> Iterator[Message]:
        """Yield the complete messages. Raises ValueError if the stream is malformed."""
        while len(self._data) >= _LENGTH_PREFIX_SIZE:
            size = int.from_bytes(self._data[:_LENGTH_PREFIX_SIZE], "big")
            if size > MAX_MESSAGE_SIZE:
                raise ValueError("control message is too large")
            if len(self._data) < _LENGTH_PREFIX_SIZE + size:
                return
            message = json.loads(self._data[_LENGTH_PREFIX_SIZE : _LENGTH_PREFIX_SIZE + size])
            del self._data[: _LENGTH_PREFIX_SIZE + size]
            yield message

    def pop_fds(self, count: int) -> list[int]:
        """Remove and return the `count` descriptors of a message. They arrive with its first byte."""
        fds, self.fds = self.fds[:count], self.fds[count:]
        return fds

    def close(self) -> None:
        for fd in self.fds:
            os.close(fd)
        self.fds = []
