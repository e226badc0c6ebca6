"""Keeps a reflink clone of a file up to date by comparing extent maps, without reading the data.

A block that two files share is never overwritten: a write to either file, including through mmap or direct I/O, allocates a new
one. If both files map an offset to the same disk address, their content there is therefore equal. The clone keeps its blocks
allocated, so an address cannot be reused for other data, as it could if only the map were saved.
"""

from __future__ import annotations

import errno
import fcntl
import os
import struct
from collections.abc import Iterable, Iterator
from contextlib import suppress

from worker.runtime.fiemap import EXTENT_UNWRITTEN, FIEMAP_EXTENT, read_extent_map
from worker.runtime.syscalls import FS_IOC_FSGETXATTR, FS_IOC_FSSETXATTR

ByteRange = tuple[int, int]  # start and end

# from linux/fs.h and linux/fiemap.h
_FICLONERANGE = 0x4020940D
_FS_XFLAG_COWEXTSIZE = 0x10000
_FIEMAP_FLAG_SYNC = 0x1
_PLAIN_EXTENT_FLAGS = 0x1 | 0x1000 | 0x2000  # last, merged, shared; with any other flag, the address proves nothing
_FLAGS_OFFSET = 40
_CLONE_RANGE = struct.Struct("=qQQQ")
_FSXATTR = struct.Struct("=I12sI8x")  # flags, other fields, COW extent size
_EXTENT_COUNT = struct.Struct("=8xI16x")  # in the same structure

_WINDOW_SIZE = 256 << 20  # bytes of a file whose extents are in memory together
_RUN_SIZES = (256 * FIEMAP_EXTENT.size, 16 * FIEMAP_EXTENT.size, FIEMAP_EXTENT.size)
_MAX_CLONE_SIZE = 16 << 20  # bytes per call, because the source's writers wait for each


def update_clone(source_fd: int, clone_fd: int) -> None:
    """Make the clone equal to the source. Concurrent writes are picked up by the next call. Raises OSError."""
    size = os.fstat(source_fd).st_size
    if size <= _MAX_CLONE_SIZE and not os.fstat(clone_fd).st_size:
        _clone_range(source_fd, clone_fd, 0, 0)  # to the end, so that not even a partial last block is read
        return
    clone_ranges(source_fd, clone_fd, size, find_changed_ranges(source_fd, clone_fd, size))


def find_changed_ranges(source_fd: int, clone_fd: int, size: int) -> list[ByteRange]:
    """Return the ranges in which the first `size` bytes of the files may differ. A partial last block is always included."""
    aligned_size = _round_down_to_block(source_fd, size)
    changed = [(aligned_size, size)]
    flags = _FIEMAP_FLAG_SYNC  # a dirty page gets its new address only when it is written back
    for start in range(0, aligned_size, _WINDOW_SIZE):
        end = min(start + _WINDOW_SIZE, aligned_size)
        source = read_extent_map(source_fd, start, end, flags)
        clone = read_extent_map(clone_fd, start, end, flags)
        changed += merge_ranges((max(low, start), min(high, end)) for low, high in compare_extent_maps(source, clone))
        flags = 0
    return merge_ranges(changed)


def clone_ranges(source_fd: int, clone_fd: int, size: int, ranges: Iterable[ByteRange]) -> None:
    """Resize the clone to `size`, and give it the source's content in the ranges that `find_changed_ranges` returned."""
    aligned_size = _round_down_to_block(source_fd, size)
    if os.fstat(clone_fd).st_size != size:
        os.ftruncate(clone_fd, size)
    for start, end in ranges:
        aligned_end = min(end, aligned_size)
        for offset in range(start, aligned_end, _MAX_CLONE_SIZE):
            _clone_range(source_fd, clone_fd, offset, min(_MAX_CLONE_SIZE, aligned_end - offset))
    # A partial block cannot be cloned once the source has grown.
    os.pwrite(clone_fd, os.pread(source_fd, size - aligned_size, aligned_size), aligned_size)


def minimize_cow_extent_size(fd: int) -> None:
    """Stop XFS from reserving 128 KiB around each write to a shared block, which can double a database's disk usage."""
    with suppress(OSError):  # other file systems have no such setting
        flags, others, _ = _FSXATTR.unpack(fcntl.ioctl(fd, FS_IOC_FSGETXATTR, bytes(_FSXATTR.size)))
        if not flags & _FS_XFLAG_COWEXTSIZE:
            attributes = _FSXATTR.pack(flags | _FS_XFLAG_COWEXTSIZE, others, os.fstatvfs(fd).f_bsize)
            fcntl.ioctl(fd, FS_IOC_FSSETXATTR, attributes)


def count_extents(fd: int) -> int:
    """Return the number of a file's extents on XFS, without mapping them."""
    count: int = _EXTENT_COUNT.unpack(fcntl.ioctl(fd, FS_IOC_FSGETXATTR, bytes(_EXTENT_COUNT.size)))[0]
    return count


def merge_ranges(ranges: Iterable[ByteRange]) -> list[ByteRange]:
    """Sort the ranges, join those that touch, and drop empty ones."""
    merged: list[ByteRange] = []
    for start, end in sorted(ranges):
        if start >= end:
            continue
        if merged and start <= merged[-1][1]:
            merged[-1] = (merged[-1][0], max(end, merged[-1][1]))
        else:
            merged.append((start, end))
    return merged


def compare_extent_maps(first: bytes, second: bytes) -> Iterator[ByteRange]:
    """Yield the ranges that two arrays of `struct fiemap_extent` do not prove equal, in any order."""
    if _has_only_plain_extents(first):
        first, second = _drop_common_extents(first, second)

    # Each extent toggles its displacement at both ends. Equal displacements in the two files cancel out.
    edges = []
    for side, extents in ((1, first), (-1, second)):
        for offset, address, length, flags in FIEMAP_EXTENT.iter_unpack(extents):
            if flags & ~(_PLAIN_EXTENT_FLAGS | EXTENT_UNWRITTEN):
                yield offset, offset + length
            elif not flags & EXTENT_UNWRITTEN:  # an unwritten extent reads as zeros, like a hole
                edges.append((offset, address - offset, side))
                edges.append((offset + length, address - offset, -side))

    unmatched: dict[int, int] = {}
    position = 0
    for offset, displacement, change in sorted(edges):
        if unmatched and position < offset:
            yield position, offset
        if count := unmatched.pop(displacement, 0) + change:
            unmatched[displacement] = count
        position = offset


def _has_only_plain_extents(extents: bytes) -> bool:
    all_flags = memoryview(extents).cast("I")[_FLAGS_OFFSET // 4 :: FIEMAP_EXTENT.size // 4]
    return not any(flags & ~(_PLAIN_EXTENT_FLAGS | EXTENT_UNWRITTEN) for flags in set(all_flags))


def _drop_common_extents(first: bytes, second: bytes) -> tuple[bytes, bytes]:
    """Remove the extents that both maps have. They are compared in runs, because decoding each one would dominate a sync."""
    only_first = bytearray()
    only_second = bytearray()
    left = right = 0
    while True:
        for size in _RUN_SIZES:
            while left + size <= len(first) and second.startswith(first[left : left + size], right):
                left += size
                right += size
        if left == len(first) or right == len(second):
            return bytes(only_first) + first[left:], bytes(only_second) + second[right:]
        if FIEMAP_EXTENT.unpack_from(first, left) < FIEMAP_EXTENT.unpack_from(second, right):
            only_first += first[left : left + FIEMAP_EXTENT.size]
            left += FIEMAP_EXTENT.size
        else:
            only_second += second[right : right + FIEMAP_EXTENT.size]
            right += FIEMAP_EXTENT.size


def _clone_range(source_fd: int, clone_fd: int, offset: int, length: int) -> None:
    try:
        fcntl.ioctl(clone_fd, _FICLONERANGE, _CLONE_RANGE.pack(source_fd, offset, length, offset))
    except OSError as error:
        was_truncated = error.errno == errno.EINVAL and os.fstat(source_fd).st_size < offset + length
        if not was_truncated:
            raise


def _round_down_to_block(fd: int, size: int) -> int:
    return size - size % os.fstatvfs(fd).f_bsize
