"""Coalesces runs of small HTTP/2 DATA frames before they reach h2. Does no I/O.

gRPC sends each message in its own DATA frame, and a client sends one to three messages per context file. Merging a small frame here is
many times faster than parsing it in h2. DATA frame boundaries matter neither to the reader nor to flow control.
"""

from __future__ import annotations

import struct

_PREFACE_SIZE = 24  # bytes that a client sends before its first frame
_FRAME_HEADER = struct.Struct(">IBI")  # length << 8 | type, flags, stream id
_DATA = 0
_MAX_FRAME_SIZE = 1 << 14  # the frame size that every peer must accept


class Http2FrameCoalescer:
    """Coalesces the frames of one direction of a connection."""

    def __init__(self, *, at_server: bool) -> None:
        self._passthrough = _PREFACE_SIZE if at_server else 0  # upcoming bytes to pass through unparsed
        self._partial = b""  # the start of an incomplete frame

    def coalesce(self, chunk: bytes) -> bytes:
        """Return an equivalent byte stream for the data received so far, buffering an incomplete frame."""
        data, offset = self._partial + chunk, self._passthrough
        out = [data[:offset]]
        while offset + _FRAME_HEADER.size <= len(data):
            word, flags, _ = _FRAME_HEADER.unpack_from(data, offset)
            end = offset + _FRAME_HEADER.size + (word >> 8)
            if word & 0xFF != _DATA or flags or word >> 8 > _MAX_FRAME_SIZE:
                out.append(data[offset:end])
            elif end > len(data):
                break
            else:
                frame, end = _merge_data_frames(data, offset)
                out.append(frame)
            offset = end
        self._passthrough, self._partial = max(0, offset - len(data)), data[offset:]
        return b"".join(out)


def _merge_data_frames(data: bytes, offset: int) -> tuple[bytes, int]:
    """Merge one stream's consecutive DATA frames without flags, starting at `offset`. Return the frame and the end offset."""
    stream = _FRAME_HEADER.unpack_from(data, offset)[2]
    parts, size, available = [], 0, len(data) - _FRAME_HEADER.size
    while offset <= available:
        word, flags, stream_id = _FRAME_HEADER.unpack_from(data, offset)
        length = word >> 8
        if (
            word & 0xFF != _DATA
            or flags
            or stream_id != stream
            or size + length > _MAX_FRAME_SIZE
            or offset + length > available
        ):
            break
        offset += _FRAME_HEADER.size + length
        size += length
        parts.append(data[offset - length : offset])
    return _FRAME_HEADER.pack(size << 8 | _DATA, 0, stream) + b"".join(parts), offset
