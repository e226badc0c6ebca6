"""Undoes the fragmentation that a shadow causes on XFS.

Each write to a shared block moves it, which splits the file's extent in three. Comparing extent maps takes time per extent, so a
database would get slower to sync with every write. The shadow still owns the old block, however. If the new data is copied there,
deduplication moves the file back to that block, and its extents merge again. The kernel locks both files and compares the bytes
first, so this never changes a file's content or timestamps.
"""

from __future__ import annotations

import ctypes
import fcntl
import os
import struct
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from mmap import ACCESS_COPY, PAGESIZE, mmap

from worker.storage.replication.extents import ByteRange

_FIDEDUPERANGE = 0xC0189436
_DEDUPE_RANGE = struct.Struct("=QQH6xqQ16x")  # offset, length, number of destinations, destination and its offset
_EVICTION_ALIGNMENTS = (PAGESIZE, 1 << 16, 1 << 18, 1 << 21)  # bytes; only whole folios can be evicted
_libc = ctypes.CDLL(None)


def reshare_ranges(live_fd: int, shadow_fd: int, ranges: Sequence[ByteRange]) -> None:
    """Make both files share the ranges that were copied to the shadow, unless they have changed again. Raises OSError."""
    os.fdatasync(shadow_fd)  # the copy must be as durable as the block that it replaces
    os.posix_fadvise(live_fd, 0, 0, os.POSIX_FADV_RANDOM)
    for start, end in ranges:
        if not _try_move_back(live_fd, shadow_fd, start, end):
            _deduplicate(live_fd, shadow_fd, start, end)


def _try_move_back(live_fd: int, shadow_fd: int, start: int, end: int) -> bool:
    """Move a range of the live file to the shadow's blocks, unless a folio in the page cache may extend beyond the range.

    Deduplication drops its range from the cache. If that is part of a larger folio, the kernel zeroes the part first, and an
    application that uses the folio through mmap or sendfile could see the zeros. The first and last page are therefore pinned until
    the end, so that readahead cannot replace them. If their outer neighbors are not cached, their folios lie within the range.
    """
    if start % PAGESIZE or end % PAGESIZE:
        return False
    low = max(start - PAGESIZE, 0)
    high = end + PAGESIZE
    for alignment in _EVICTION_ALIGNMENTS:
        offset = low - low % alignment
        os.posix_fadvise(live_fd, offset, high + -high % alignment - offset, os.POSIX_FADV_DONTNEED)
        os.posix_fadvise(live_fd, start, end - start, os.POSIX_FADV_WILLNEED)
        with _pin_pages(live_fd, start, end - PAGESIZE):
            cached = _find_cached_pages(live_fd, low, high)
            if cached and not cached[-1] and (start == 0 or not cached[0]):
                _deduplicate(shadow_fd, live_fd, start, end)
                return True
    return False


@contextmanager
def _pin_pages(fd: int, *offsets: int) -> Iterator[None]:
    """Keep two pages in the cache. A pipe holds references to them, and the kernel does not evict a referenced page."""
    read_fd, write_fd = os.pipe()
    try:
        for offset in offsets:
            os.splice(fd, write_fd, 1, offset_src=offset)
        yield
    finally:
        os.close(read_fd)
        os.close(write_fd)


def _find_cached_pages(fd: int, start: int, end: int) -> list[bool]:
    """Return whether each page of the range is in the page cache, or an empty list if that is unknown."""
    try:
        mapping = mmap(fd, end - start, access=ACCESS_COPY, offset=start)
    except ValueError:  # the range extends past the end of the file
        return []
    with mapping:
        address = ctypes.addressof(ctypes.c_char.from_buffer(mapping))
        pages = ctypes.create_string_buffer((end - start) // PAGESIZE)
        if _libc.mincore(ctypes.c_void_p(address), ctypes.c_size_t(end - start), pages):
            return []
    return [bool(page & 1) for page in pages.raw]


def _deduplicate(source_fd: int, destination_fd: int, start: int, end: int) -> None:
    fcntl.ioctl(source_fd, _FIDEDUPERANGE, _DEDUPE_RANGE.pack(start, end - start, 1, destination_fd, start))
