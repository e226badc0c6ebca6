"""Reads where a file's blocks are on its disk. The structures are those of linux/fiemap.h."""

from __future__ import annotations

import fcntl
import struct

FIEMAP_EXTENT = struct.Struct("=QQQ16xI12x")  # offset, disk address, length, flags
EXTENT_UNWRITTEN = 0x800
_FS_IOC_FIEMAP = 0xC020660B
_FIEMAP = struct.Struct("=QQIII4x")  # start, length, flags, extents returned, capacity
_EXTENTS_PER_CALL = 1024


def read_extent_map(fd: int, start: int, end: int, flags: int = 0) -> bytes:
    """Return the extents that overlap a byte range, as an array of FIEMAP_EXTENT."""
    buffer = bytearray(_FIEMAP.size + _EXTENTS_PER_CALL * FIEMAP_EXTENT.size)
    batches = []
    while start < end:
        _FIEMAP.pack_into(buffer, 0, start, end - start, flags, 0, _EXTENTS_PER_CALL)
        fcntl.ioctl(fd, _FS_IOC_FIEMAP, buffer)
        count = _FIEMAP.unpack_from(buffer)[3]
        batches.append(buffer[_FIEMAP.size : _FIEMAP.size + count * FIEMAP_EXTENT.size])
        if count < _EXTENTS_PER_CALL:
            break
        offset, _, length, _ = FIEMAP_EXTENT.unpack_from(buffer, len(buffer) - FIEMAP_EXTENT.size)
        start = offset + length
        flags = 0
    return b"".join(batches)
