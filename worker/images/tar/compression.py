"""Detects and decompresses gzip, zstd, bzip2 and xz archives. Runs in child processes.

Codecs are imported on demand. Output comes in bounded chunks, so a decompression bomb costs time and eventually hits the reader's
limit, but cannot exhaust memory.
"""

from __future__ import annotations

import io
import os
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any, Protocol

from common.errors import InvalidArgument

CHUNK_SIZE = 1 << 18
_MAGIC_LENGTH = 16  # bytes


class _Readable(Protocol):
    def read(self, size: int, /) -> bytes: ...


class _ChunkReader(io.RawIOBase):
    """Adapts an iterator of chunks to the file interface that codecs read from."""

    def __init__(self, start: bytes, chunks: Iterator[bytes]) -> None:
        self._buffer = start
        self._chunks = chunks

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: bytearray) -> int:  # type: ignore[override]
        self._buffer = self._buffer or next(self._chunks, b"")
        part = self._buffer[: len(buffer)]
        self._buffer = self._buffer[len(part) :]
        buffer[: len(part)] = part
        return len(part)


_Decoder = tuple[_Readable, type[Exception]]  # a reader and its error type for bad data, besides EOFError


def _open_gzip(source: io.RawIOBase) -> _Decoder:
    from isal import igzip, isal_zlib

    codec: Any = igzip  # isal's type annotations are incomplete
    failures: Any = isal_zlib
    return codec.GzipFile(fileobj=io.BufferedReader(source, CHUNK_SIZE), mode="rb"), failures.error


def _open_zstd(source: io.RawIOBase) -> _Decoder:
    import zstandard

    codec = zstandard.ZstdDecompressor(max_window_size=1 << 27)
    return codec.stream_reader(io.BufferedReader(source, CHUNK_SIZE), read_across_frames=True), zstandard.ZstdError


def _open_bzip2(source: io.RawIOBase) -> _Decoder:
    import bz2

    return bz2.BZ2File(io.BufferedReader(source, CHUNK_SIZE)), ValueError


def _open_xz(source: io.RawIOBase) -> _Decoder:
    import lzma

    return lzma.LZMAFile(io.BufferedReader(source, CHUNK_SIZE)), lzma.LZMAError


_CODECS: dict[str, tuple[bytes, Callable[[io.RawIOBase], _Decoder]]] = {
    "gzip": (b"\x1f\x8b", _open_gzip),
    "zstd": (b"\x28\xb5\x2f\xfd", _open_zstd),
    "bzip2": (b"BZh", _open_bzip2),
    "xz": (b"\xfd7zXZ\0", _open_xz),
}
_ZSTD_SKIPPABLE_MAGIC = b"\x2a\x4d\x18"  # bytes 1-3 of a zstd skippable frame, which parallel compressors write first


def import_codecs() -> None:
    """Import every codec now, for a process that is about to lose its permission to read them."""
    for _, open_decoder in _CODECS.values():
        with suppress(ImportError):  # Python can be built without bz2 and lzma
            open_decoder(_ChunkReader(b"", iter(())))


def read_chunks(file: int) -> Iterator[bytes]:
    while data := os.read(file, CHUNK_SIZE):
        yield data


def read_magic(chunks: Iterator[bytes]) -> bytes:
    """Return enough bytes to detect the compression, or b"" for an empty archive."""
    magic = b""
    while len(magic) < _MAGIC_LENGTH and (chunk := next(chunks, b"")):
        magic += chunk
    return magic


def detect_compression(start: bytes) -> str:
    """Return the name of the compression format that `start` indicates, or "" for none."""
    if start[1:4] == _ZSTD_SKIPPABLE_MAGIC and start[0] & 0xF0 == 0x50:
        return "zstd"
    return next((name for name, (magic, _) in _CODECS.items() if start.startswith(magic)), "")


def decompress(start: bytes, chunks: Iterator[bytes]) -> Iterator[bytes]:
    """Decompress `start` followed by `chunks`. Raises InvalidArgument if the stream is corrupt or truncated."""
    name = detect_compression(start)
    if not name:
        if start:
            yield start
        yield from chunks
        return
    reader, failure = _CODECS[name][1](_ChunkReader(start, chunks))
    while data := _read_chunk(name, reader, failure):
        yield data


def _read_chunk(name: str, reader: _Readable, failure: type[Exception]) -> bytes:
    try:
        return reader.read(CHUNK_SIZE)
    except InvalidArgument:
        raise
    except (failure, EOFError) as error:
        raise _corrupt_stream_error(name, error) from None
    except OSError as error:
        if error.errno is not None:
            raise
        raise _corrupt_stream_error(name, error) from None


def _corrupt_stream_error(name: str, error: Exception) -> InvalidArgument:
    return InvalidArgument(f"invalid archive: {name} stream is corrupt or truncated: {error}")
