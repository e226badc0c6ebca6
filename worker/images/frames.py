"""An archive in the pipe between the daemon and a child: pieces of data, and runs of zeroes as their length alone.

Docker's clients send and expect every zero of a sparse file. So only the daemon's socket has to carry them. Standard library only.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterator

from worker.images.tar.sparse import ZERO_BUFFER

FRAME_HEADER = struct.Struct(">cQ")  # which of these two, and how many bytes
DATA_FRAME, ZEROES_FRAME = b"\xfe", b"\xff"  # no text begins so
_MAX_PENDING_ZEROES = (
    64 << 20
)  # bytes of zeroes that are held back: the reader may have something to say of what it has got


class FrameEncoder:
    """Frames for an archive's pieces, in their order; `rest()` after the last one."""

    def __init__(self) -> None:
        self._pending_zeroes = 0

    def encode(self, piece: bytes) -> bytes:
        """Empty while zeroes add up."""
        if piece is ZERO_BUFFER or ZERO_BUFFER.startswith(piece):
            self._pending_zeroes += len(piece)
            return self.flush() if self._pending_zeroes >= _MAX_PENDING_ZEROES else b""
        return self.flush() + FRAME_HEADER.pack(DATA_FRAME, len(piece)) + piece

    def flush(self) -> bytes:
        count, self._pending_zeroes = self._pending_zeroes, 0
        return FRAME_HEADER.pack(ZEROES_FRAME, count) if count else b""


def decode_frames(read: Callable[[int], bytes]) -> Iterator[bytes]:
    """The archive again. `read` gives so many bytes, less only at the end."""
    while len(head := read(FRAME_HEADER.size)) == FRAME_HEADER.size:
        kind, count = FRAME_HEADER.unpack(head)
        if kind == DATA_FRAME:
            yield read(count)
        else:
            yield from iter_zeroes(count, ZERO_BUFFER)


def iter_zeroes(count: int, piece: bytes) -> Iterator[bytes]:
    """So many, as that piece of zeroes again and again."""
    for left in range(count, 0, -len(piece)):
        yield piece[:left]  # no copy where that is all of it
