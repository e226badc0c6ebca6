"""Writes the gzip stream of a layer's blob. Runs in child processes.

Data that is already compressed goes into deflate's stored blocks (RFC 1951, section 3.2.4). Compressing it would take longer than
everything else that creates the layer, and would slow down every later extraction too.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Callable

from isal import isal_zlib

_HEADER = b"\x1f\x8b\x08\0\0\0\0\0\0\xff"  # deflate, without a name, time or operating system
_TRAILER = struct.Struct("<II")  # the CRC-32 and the size
_LEVEL = 1
_RAW_DEFLATE = -zlib.MAX_WBITS
_SAMPLE_COUNT = 4
_SAMPLE_SIZE = 1024
_MIN_SAMPLED_SIZE = 1 << 15
_STORED_HEADER = struct.Struct("<xHH")  # not the last block; the length and its complement
_MAX_STORED_SIZE = 0xFFFF


class GzipWriter:
    """Passes one gzip member to `output`. Call `finish()` after the last chunk."""

    def __init__(self, output: Callable[[bytes], None]) -> None:
        self._output = output
        self._codec = isal_zlib.compressobj(_LEVEL, zlib.DEFLATED, _RAW_DEFLATE)
        self._is_compressing = False
        self._checksum = 0
        self._size = 0
        output(_HEADER)

    def write(self, chunk: bytes | memoryview) -> None:
        self._checksum = isal_zlib.crc32(chunk, self._checksum)
        self._size += len(chunk)
        if _is_worth_compressing(chunk):
            self._is_compressing = True
            self._output(self._codec.compress(chunk))
        else:
            self._end_compressed_blocks()
            self._output(_encode_stored_blocks(chunk))

    def finish(self) -> None:
        self._output(self._codec.flush() + _TRAILER.pack(self._checksum, self._size % (1 << 32)))

    def _end_compressed_blocks(self) -> None:
        """Flush the codec and replace it, because its back-references would not count the stored bytes."""
        if self._is_compressing:
            self._output(self._codec.flush(zlib.Z_SYNC_FLUSH))
            self._codec = isal_zlib.compressobj(_LEVEL, zlib.DEFLATED, _RAW_DEFLATE)
            self._is_compressing = False


def _is_worth_compressing(chunk: bytes | memoryview) -> bool:
    """Return whether evenly spaced samples of the chunk shrink."""
    if len(chunk) < _MIN_SAMPLED_SIZE:
        return True
    step = len(chunk) // _SAMPLE_COUNT
    samples = b"".join(chunk[start : start + _SAMPLE_SIZE] for start in range(step // 2, len(chunk), step))
    return len(isal_zlib.compress(samples, _LEVEL, _RAW_DEFLATE)) < len(samples)


def _encode_stored_blocks(chunk: bytes | memoryview) -> bytes:
    view = memoryview(chunk)
    parts: list[bytes | memoryview] = []
    for start in range(0, len(view), _MAX_STORED_SIZE):
        block = view[start : start + _MAX_STORED_SIZE]
        parts += [_STORED_HEADER.pack(len(block), len(block) ^ 0xFFFF), block]
    return b"".join(parts)
