"""Files with holes: where their data lies, and how a tar tells that (GNU tar's pax format 1.0).

Reading a hole costs as much as reading data, and fills the page cache with zeroes: so the file system is asked instead. Standard
library only: the command line and child processes import this.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator

Segments = list[tuple[int, int]]  # (offset, length) of data, in order

MIN_SPARSE_SIZE = 1 << 16  # bytes: a smaller file is not asked, so that a tree of small files costs no further call
PLACEHOLDER_NAME = (
    "GNUSparseFile.0/file"  # a member's name for readers that know no holes: its content is not the file's
)
_PAGE_SIZE = 4096
_MAX_SEGMENTS = 1 << 14  # segments: Go's reader takes a map of 1 MiB at most


def find_data_segments(file: int, size: int, start: int = 0) -> Segments | None:
    """The data in `size` bytes of an open file from `start` on, counted from there; None where there is no hole to speak of.

    Of very many holes the largest count. Moves the file's position.
    """
    holes = list(_find_holes(file, start, size)) if size >= MIN_SPARSE_SIZE else []
    if not holes:
        return None
    if len(holes) >= _MAX_SEGMENTS:
        holes = sorted(sorted(holes, key=lambda hole: hole[0] - hole[1])[: _MAX_SEGMENTS - 1])
    edges = [0, *(edge for hole in holes for edge in hole), size]
    return [(begin, end - begin) for begin, end in zip(edges[::2], edges[1::2], strict=True) if end > begin]


def sparse_pax_records(name: str, size: int) -> dict[str, str]:
    """The pax records of a member that is called STAND_IN, and whose data is its `listing` and then its segments."""
    return {"GNU.sparse.major": "1", "GNU.sparse.minor": "0", "GNU.sparse.name": name, "GNU.sparse.realsize": str(size)}


def encode_sparse_map(found: Segments, size: int) -> bytes:
    """The map, in whole blocks. GNU tar makes a file as long as its last segment says, so an empty one marks the end."""
    text = f"{len(found) + 1}\n" + "".join(f"{offset}\n{length}\n" for offset, length in (*found, (size, 0)))
    return text.encode() + bytes(-len(text) % 512)


def _find_holes(file: int, start: int, size: int) -> Iterator[tuple[int, int]]:
    """(begin, end), in whole pages but for the last end: GNU tar reads each segment in whole blocks."""
    position = 0
    while position < size:
        try:
            begin = os.lseek(file, start + position, os.SEEK_HOLE) - start
        except (
            OSError
        ):  # a file system that cannot tell, or a file that has become shorter: reading shows what is there
            return
        if not position <= begin < size:
            return
        data = min(_next_data(file, start + begin, start + size) - start, size)
        position = max(data, begin + 1)
        begin, end = begin + -begin % _PAGE_SIZE, data if data == size else data - data % _PAGE_SIZE
        if begin < end:
            yield begin, end


def _next_data(file: int, position: int, end: int) -> int:
    try:
        return os.lseek(file, position, os.SEEK_DATA)
    except OSError as error:
        return end if error.errno == errno.ENXIO else position
