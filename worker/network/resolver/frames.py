"""How the daemon and its resolver talk: JSON with its length before it, over a stream socket that also carries open files.

Both sides use this module, so that it imports nothing that the resolver does not need.
"""

from __future__ import annotations

import json
import os
import socket
from collections.abc import Iterator
from typing import Any

PROTOCOL_VERSION = 2  # of the messages: a daemon replaces a resolver of another one
MAX_MESSAGE_SIZE = 256 << 20
_LENGTH_PREFIX_SIZE = 4
_MAX_FDS_PER_READ = 64  # that one read takes
_READ_SIZE = 1 << 16

Message = dict[str, Any]


def encode_frame(message: Message) -> bytes:
    data = json.dumps(message, separators=(",", ":")).encode()
    return len(data).to_bytes(_LENGTH_PREFIX_SIZE, "big") + data


class FrameReader:
    """Bytes and files that came, until they are whole messages."""

    def __init__(self) -> None:
        self._data = bytearray()
        self.files: list[int] = []

    def read(self, sock: socket.socket) -> bool:
        """Take what is there; False at the end of the stream. Raises BlockingIOError, OSError."""
        data, files, _, _ = socket.recv_fds(sock, _READ_SIZE, _MAX_FDS_PER_READ)
        self.files += files
        self._data += data
        return bool(data)

    def messages(self) -> Iterator[Message]:
        """Those that are whole. Raises ValueError where the stream makes no sense."""
        while len(self._data) >= _LENGTH_PREFIX_SIZE:
            size = int.from_bytes(self._data[:_LENGTH_PREFIX_SIZE], "big")
            if size > MAX_MESSAGE_SIZE:
                raise ValueError("a message is too large")
            if len(self._data) < _LENGTH_PREFIX_SIZE + size:
                return
            message = json.loads(self._data[_LENGTH_PREFIX_SIZE : _LENGTH_PREFIX_SIZE + size])
            del self._data[: _LENGTH_PREFIX_SIZE + size]
            yield message

    def pop_fds(self, count: int) -> list[int]:
        """The files of a message that says it came with so many: they arrive with its first byte."""
        taken, self.files = self.files[:count], self.files[count:]
        return taken

    def close(self) -> None:
        for file in self.files:
            os.close(file)
        self.files = []
