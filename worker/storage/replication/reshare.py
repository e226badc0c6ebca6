"""Undoes the fragmentation that a shadow causes on XFS.

Each write to a shared block moves it, which splits the file's extent in three. Comparing extent maps takes time per extent, so a
database would get slower to sync with every write. The shadow still owns the old block, however. If the new data is copied there,
deduplication moves the file back to that block, and its extents merge again. The kernel locks both files and compares the bytes
first, so this never changes a file's content or timestamps.

Moving a range drops it and its two neighboring pages from the page cache. A file is therefore reshared only once it is badly fragmented
(shadows.py), and those pages are read back immediately.
"""

from __future__ import annotations

import ctypes
import fcntl
import os
import struct
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from itertools import groupby
from mmap import ACCESS_COPY, MADV_RANDOM, PAGESIZE, mmap

from worker.storage.replication.extents import ByteRange

_FIDEDUPERANGE = 0xC0189436
_DEDUPE_RANGE = struct.Struct("=QQH6xqQ16x")  # offset, length, number of destinations, destination and its offset
_MADV_COLD = 20
_MADV_POPULATE_READ = 22
_READAHEAD_SIZE = 1 << 17  # bytes; the kernel may truncate a longer request
_BATCH_SIZE = 64  # ranges that are out of the page cache together
_libc = ctypes.CDLL(None)


def reshare_ranges(live_fd: int, shadow_fd: int, ranges: Sequence[ByteRange]) -> None:
    """Make both files share the ranges that were copied to the shadow, unless they have changed again. Raises OSError."""
    os.fdatasync(shadow_fd)  # the copy must be as durable as the block that it replaces
    os.posix_fadvise(live_fd, 0, 0, os.POSIX_FADV_RANDOM)
    for first in range(0, len(ranges), _BATCH_SIZE):
        _reshare_batch(live_fd, shadow_fd, ranges[first : first + _BATCH_SIZE])


def _reshare_batch(live_fd: int, shadow_fd: int, ranges: Sequence[ByteRange]) -> None:
    """Reload the ranges without their neighbors, all before the first is needed, so that the batch waits for the disk only once."""
    aligned = [(start, end) for start, end in ranges if not start % PAGESIZE and not end % PAGESIZE]
    with ExitStack() as evictions:
        for start, end in aligned:
            evictions.enter_context(_evict_temporarily(live_fd, *_add_neighbors(start, end)))
            _load_pages(live_fd, start, end)
        moved = {(start, end) for start, end in aligned if _try_move_back(live_fd, shadow_fd, start, end)}

    for start, end in {*ranges} - moved:
        _deduplicate(live_fd, shadow_fd, start, end)


def _add_neighbors(start: int, end: int) -> ByteRange:
    return max(start - PAGESIZE, 0), end + PAGESIZE


def _try_move_back(live_fd: int, shadow_fd: int, start: int, end: int) -> bool:
    """Move a range of the live file to the shadow's blocks, unless a folio in the page cache may extend beyond the range.

    Deduplication drops its range from the cache. If that is part of a larger folio, the kernel zeroes the part first, and an
    application that uses the folio through mmap or sendfile could see the zeros. The first and last page are therefore pinned until
    the end, so that readahead cannot replace them. If their outer neighbors are not cached, their folios lie within the range.
    """
    with _pin_pages(live_fd, start, end - PAGESIZE):
        cached = _find_cached_pages(live_fd, *_add_neighbors(start, end))
        if cached and not cached[-1] and (start == 0 or not cached[0]):
            _deduplicate(shadow_fd, live_fd, start, end)
            return True
    return False


@contextmanager
def _evict_temporarily(fd: int, start: int, end: int) -> Iterator[None]:
    """Drop a range from the page cache for the duration of the block."""
    cached = _find_cached_pages(fd, start, min(end, os.fstat(fd).st_size))
    if cached and cached[0]:
        _split_folio(fd, start)
    if cached and cached[-1]:
        _split_folio(fd, end - PAGESIZE)
    os.posix_fadvise(fd, start, end - start, os.POSIX_FADV_DONTNEED)
    try:
        yield
    finally:
        for was_cached, pages in groupby(cached):
            length = len([*pages]) * PAGESIZE
            if was_cached:
                _load_pages(fd, start, start + length)
            start += length


def _split_folio(fd: int, offset: int) -> None:
    """Split a cached folio of up to 2 MiB into pages that can be evicted singly. The kernel does so if advice covers only a part."""
    # The file may have shrunk, and kernels without this advice have no large folios.
    with suppress(ValueError, OSError), mmap(fd, PAGESIZE, access=ACCESS_COPY, offset=offset) as page:
        page.madvise(MADV_RANDOM)
        page.madvise(_MADV_POPULATE_READ)
        page.madvise(_MADV_COLD)


def _load_pages(fd: int, start: int, end: int) -> None:
    """Start reading a range into the page cache."""
    for offset in range(start, end, _READAHEAD_SIZE):
        os.posix_fadvise(fd, offset, min(_READAHEAD_SIZE, end - offset), os.POSIX_FADV_WILLNEED)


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
    if start >= end:
        return []
    try:
        mapping = mmap(fd, end - start, access=ACCESS_COPY, offset=start)
    except ValueError:  # the range extends past the end of the file
        return []
    with mapping:
        address = ctypes.addressof(ctypes.c_char.from_buffer(mapping))
        pages = ctypes.create_string_buffer(-((start - end) // PAGESIZE))
        if _libc.mincore(ctypes.c_void_p(address), ctypes.c_size_t(end - start), pages):
            return []
    return [bool(page & 1) for page in pages.raw]


def _deduplicate(source_fd: int, destination_fd: int, start: int, end: int) -> None:
    fcntl.ioctl(source_fd, _FIDEDUPERANGE, _DEDUPE_RANGE.pack(start, end - start, 1, destination_fd, start))
