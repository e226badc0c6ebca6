"""An archive in the pipe between the daemon and a child: pieces of data, and runs of zeroes as their length alone.

Docker's clients send and expect every zero of a sparse file. So only the daemon's socket has to carry them. Standard library only.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterator

from worker.images.tar.sparse import NOTHING

HEAD = struct.Struct(">cQ")  # which of these two, and how many bytes
DATA, ZEROES = b"\xfe", b"\xff"  # no text begins so
_LONGEST = 64 << 20  # bytes of zeroes that are held back: the reader may have something to say of what it has got


class Framer:
    """Frames for an archive's pieces, in their order; `rest()` after the last one."""

    def __init__(self) -> None:
        self._zeroes = 0

    def frame(self, piece: bytes) -> bytes:
        """Empty while zeroes add up."""
        if piece is NOTHING or NOTHING.startswith(piece):
            self._zeroes += len(piece)
            return self.rest() if self._zeroes >= _LONGEST else b""
        return self.rest() + HEAD.pack(DATA, len(piece)) + piece

    def rest(self) -> bytes:
        count, self._zeroes = self._zeroes, 0
        return HEAD.pack(ZEROES, count) if count else b""


def unframed(read: Callable[[int], bytes]) -> Iterator[bytes]:
    """The archive again. `read` gives so many bytes, less only at the end."""
    while len(head := read(HEAD.size)) == HEAD.size:
        kind, count = HEAD.unpack(head)
        if kind == DATA:
            yield read(count)
        else:
            yield from zeroes(count, NOTHING)


def zeroes(count: int, piece: bytes) -> Iterator[bytes]:
    """So many, as that piece of zeroes again and again."""
    for left in range(count, 0, -len(piece)):
        yield piece[:left]  # no copy where that is all of it
