"""Defines the endpoints that read the files of a backup, and the frames of a download.

A download can fail after its response has begun, and a response that another node relays simply ends with its connection. So the
body is a sequence of frames, each with a type byte and a 32-bit big-endian length:

    HEAD    first: the snapshot and the file, as JSON
    DATA    the next bytes of the content
    ERROR   last: the message of a failure
    END     last: the content is complete

This module needs only the standard library, because the client imports it.
"""

from __future__ import annotations

import struct
from typing import NamedTuple

FILES_PATH = "/shoal/v1/volumes/files"
DOWNLOAD_PATH = "/shoal/v1/volumes/download"
HEAD_FRAME, DATA_FRAME, ERROR_FRAME, END_FRAME = range(4)
_FRAME_HEADER = struct.Struct(">BI")


class DownloadFrame(NamedTuple):
    kind: int
    payload: bytes = b""

    def encode(self) -> bytes:
        return _FRAME_HEADER.pack(self.kind, len(self.payload)) + self.payload


class DownloadFrameDecoder:
    def __init__(self) -> None:
        self._buffer = bytearray()

    def feed(self, data: bytes) -> list[DownloadFrame]:
        """Return the frames that `data` completes."""
        self._buffer += data
        frames = []
        while len(self._buffer) >= _FRAME_HEADER.size:
            kind, length = _FRAME_HEADER.unpack_from(self._buffer)
            end = _FRAME_HEADER.size + length
            if len(self._buffer) < end:
                break
            frames.append(DownloadFrame(kind, bytes(self._buffer[_FRAME_HEADER.size : end])))
            del self._buffer[:end]
        return frames
