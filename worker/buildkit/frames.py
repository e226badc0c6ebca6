"""HTTP/2's frames on their way to h2, with runs of small ones joined. Pure.

gRPC gives each message a DATA frame of its own, and a client has one to three messages for each file of a context. h2 takes many times as
long for a small frame as this module does. Where DATA frames begin and end means nothing to their reader, nor to flow control.
"""

from __future__ import annotations

import struct

_PREFACE = 24  # bytes that a client sends before its first frame
_HEAD = struct.Struct(">IBI")  # length << 8 | type, flags, stream
_DATA = 0
_LARGEST = 1 << 14  # bytes that every peer takes in a frame


class Frames:
    """Of one connection, in one direction."""

    def __init__(self, *, at_server: bool) -> None:
        self._passing = _PREFACE if at_server else 0  # bytes to come that are not looked into
        self._rest = b""  # a small frame's beginning

    def joined(self, arrived: bytes) -> bytes:
        """What means the same as the bytes that have arrived, as far as it can be told yet."""
        data, at = self._rest + arrived, self._passing
        out = [data[:at]]
        while at + _HEAD.size <= len(data):
            word, flags, _ = _HEAD.unpack_from(data, at)
            end = at + _HEAD.size + (word >> 8)
            if word & 0xFF != _DATA or flags or word >> 8 > _LARGEST:
                out.append(data[at:end])
            elif end > len(data):
                break
            else:
                frame, end = _run(data, at)
                out.append(frame)
            at = end
        self._passing, self._rest = max(0, at - len(data)), data[at:]
        return b"".join(out)


def _run(data: bytes, at: int) -> tuple[bytes, int]:
    """One frame for the plain DATA frames of one stream that begin at `at`, and where they end."""
    stream = _HEAD.unpack_from(data, at)[2]
    parts, size, available = [], 0, len(data) - _HEAD.size
    while at <= available:
        word, flags, number = _HEAD.unpack_from(data, at)
        length = word >> 8
        if word & 0xFF != _DATA or flags or number != stream or size + length > _LARGEST or at + length > available:
            break
        at += _HEAD.size + length
        size += length
        parts.append(data[at - length : at])
    return _HEAD.pack(size << 8 | _DATA, 0, stream) + b"".join(parts), at
