"""Finds the data segments of sparse files and encodes them for tar (GNU pax format 1.0).

Reading a hole costs as much as reading data and fills the page cache with zeros, so holes are located with lseek. The CLI and
child processes import this module, so it uses only the standard library.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator

Segments = list[tuple[int, int]]  # (offset, length) of data, in order

MIN_SPARSE_SIZE = 1 << 16  # bytes; smaller files are not probed, which saves a system call each
PLACEHOLDER_NAME = "GNUSparseFile.0/file"  # member name seen by readers without sparse support
_PAGE_SIZE = 4096
_MAX_SEGMENTS = 1 << 14  # Go's tar reader accepts a map of at most 1 MiB


def find_data_segments(file: int, size: int, start: int = 0) -> Segments | None:
    """Return the data segments in `size` bytes of a file, relative to `start`, or None if there are no significant holes.

    If there are too many holes, only the largest are kept. This moves the file position.
    """
    holes = list(_find_holes(file, start, size)) if size >= MIN_SPARSE_SIZE and hasattr(os, "SEEK_HOLE") else []
    if not holes:
        return None
    if len(holes) >= _MAX_SEGMENTS:
        holes = sorted(sorted(holes, key=lambda hole: hole[0] - hole[1])[: _MAX_SEGMENTS - 1])
    edges = [0, *(edge for hole in holes for edge in hole), size]
    return [(begin, end - begin) for begin, end in zip(edges[::2], edges[1::2], strict=True) if end > begin]


def sparse_pax_records(name: str, size: int) -> dict[str, str]:
    """Return the pax records of a sparse member. Name it PLACEHOLDER_NAME, and write the sparse map and then the segments."""
    return {"GNU.sparse.major": "1", "GNU.sparse.minor": "0", "GNU.sparse.name": name, "GNU.sparse.realsize": str(size)}


def encode_sparse_map(segments: Segments, size: int) -> bytes:
    """Encode the sparse map, padded to whole blocks. GNU tar takes the file size from the last segment, so an empty one marks the end."""
    text = f"{len(segments) + 1}\n" + "".join(f"{offset}\n{length}\n" for offset, length in (*segments, (size, 0)))
    return text.encode() + bytes(-len(text) % 512)


def _find_holes(file: int, start: int, size: int) -> Iterator[tuple[int, int]]:
    """Yield each hole's (start, end). Both are page-aligned, except at end of file, because GNU tar reads whole blocks."""
    position = 0
    while position < size:
        try:
            begin = os.lseek(file, start + position, os.SEEK_HOLE) - start
        except OSError:  # SEEK_HOLE is unsupported or the file shrank; fall back to reading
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
