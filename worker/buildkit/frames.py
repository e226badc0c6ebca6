"""HTTP/2's frames on their way to h2, with runs of small ones joined. Pure.

gRPC gives each message a DATA frame of its own, and a client has one to three messages for each file of a context. h2 takes many times as
long for a small frame as this module does. Where DATA frames begin and end means nothing to their reader, nor to flow control.
"""

from __future__ import annotations

import struct

_PREFACE_SIZE = 24  # bytes that a client sends before its first frame
_FRAME_HEADER = struct.Struct(">IBI")  # length << 8 | type, flags, stream
_DATA = 0
_MAX_FRAME_SIZE = 1 << 14  # bytes that every peer takes in a frame


class FrameCoalescer:
    """Of one connection, in one direction."""

    def __init__(self, *, at_server: bool) -> None:
        self._passthrough = _PREFACE_SIZE if at_server else 0  # bytes to come that are not looked into
        self._partial = b""  # a small frame's beginning

    def coalesce(self, arrived: bytes) -> bytes:
        """What means the same as the bytes that have arrived, as far as it can be told yet."""
        data, at = self._partial + arrived, self._passthrough
        out = [data[:at]]
        while at + _FRAME_HEADER.size <= len(data):
            word, flags, _ = _FRAME_HEADER.unpack_from(data, at)
            end = at + _FRAME_HEADER.size + (word >> 8)
            if word & 0xFF != _DATA or flags or word >> 8 > _MAX_FRAME_SIZE:
                out.append(data[at:end])
            elif end > len(data):
                break
            else:
                frame, end = _merge_data_frames(data, at)
                out.append(frame)
            at = end
        self._passthrough, self._partial = max(0, at - len(data)), data[at:]
        return b"".join(out)


def _merge_data_frames(data: bytes, at: int) -> tuple[bytes, int]:
    """One frame for the plain DATA frames of one stream that begin at `at`, and where they end."""
    stream = _FRAME_HEADER.unpack_from(data, at)[2]
    parts, size, available = [], 0, len(data) - _FRAME_HEADER.size
    while at <= available:
        word, flags, number = _FRAME_HEADER.unpack_from(data, at)
        length = word >> 8
        if (
            word & 0xFF != _DATA
            or flags
            or number != stream
            or size + length > _MAX_FRAME_SIZE
            or at + length > available
        ):
            break
        at += _FRAME_HEADER.size + length
        size += length
        parts.append(data[at - length : at])
    return _FRAME_HEADER.pack(size << 8 | _DATA, 0, stream) + b"".join(parts), at
