"""Frames an archive on the pipe between the daemon and a child process, run-length encoding zeroes.

Docker clients send and expect sparse files with all zeroes written out. Framing keeps those zeroes off the pipe. This module uses only
the standard library.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterator

from worker.images.tar.sparse import ZERO_BUFFER

FRAME_HEADER = struct.Struct(">cQ")  # frame type and byte count
DATA_FRAME, ZEROES_FRAME = b"\xfe", b"\xff"  # never the first byte of UTF-8 text
_MAX_PENDING_ZEROES = 64 << 20  # bytes; flushed at this size so the reader can report errors early


class SparseFrameEncoder:
    """Encodes consecutive chunks of an archive as frames. Call `flush()` after the last chunk."""

    def __init__(self) -> None:
        self._pending_zeroes = 0

    def encode(self, chunk: bytes) -> list[bytes]:
        """Return the parts of the frames for a chunk, which is not copied. There are none while zeroes are accumulating."""
        if chunk is ZERO_BUFFER or ZERO_BUFFER.startswith(chunk):
            self._pending_zeroes += len(chunk)
            return [self.flush()] if self._pending_zeroes >= _MAX_PENDING_ZEROES else []
        return [self.flush() + FRAME_HEADER.pack(DATA_FRAME, len(chunk)), chunk]

    def flush(self) -> bytes:
        count, self._pending_zeroes = self._pending_zeroes, 0
        return FRAME_HEADER.pack(ZEROES_FRAME, count) if count else b""


def decode_sparse_frames(read: Callable[[int], bytes]) -> Iterator[bytes]:
    """Yield the original archive. `read(n)` must return n bytes, or fewer only at EOF."""
    while len(head := read(FRAME_HEADER.size)) == FRAME_HEADER.size:
        kind, count = FRAME_HEADER.unpack(head)
        if kind == DATA_FRAME:
            yield read(count)
        else:
            for remaining in range(count, 0, -len(ZERO_BUFFER)):
                yield ZERO_BUFFER[:remaining]  # a full slice is not copied
