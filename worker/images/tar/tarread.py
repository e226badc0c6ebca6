"""Parses ustar, pax and GNU tar archives from a byte stream, without touching the file system.

Archives are untrusted, so anything malformed raises InvalidArgument. Child processes import this module, so it must not use
third-party packages.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator

from common.errors import InvalidArgument
from worker.images.tar import sparse
from worker.images.tar.sparse import SparseFileMap
from worker.images.tar.tarformat import (
    BLOCK_DEVICE,
    BLOCK_SIZE,
    CHAR_DEVICE,
    DIRECTORY,
    FIFO,
    FILE,
    HARD_LINK,
    PAX,
    PAX_XATTR_PREFIX,
    SYMLINK,
    TarEntry,
    sum_block,
)

_CONTIGUOUS, _OLD_FILE, _SPARSE = b"7", b"\0", b"S"
_GLOBAL_PAX, _LONG_NAME, _LONG_LINK = b"g", b"L", b"K"
_SUPPORTED_TYPES = frozenset((FILE, HARD_LINK, SYMLINK, CHAR_DEVICE, BLOCK_DEVICE, DIRECTORY, FIFO))
_END_BLOCK = bytes(BLOCK_SIZE)
_MAX_EXTENDED_BYTES = 1 << 20  # per extended header
_MAX_PATH = 4095  # bytes: PATH_MAX without the terminating NUL
_MAX_ID = (1 << 32) - 2
_MAX_SIZE = 1 << 62
_MAX_DEVICE = (1 << 20) - 1

DataReader = Callable[[], Iterator[memoryview]]


class TarByteReader:
    """Reads exact byte counts from an iterator of chunks. `position` is the number of bytes read so far.

    An entry's data must be drained before the next header is read.
    """

    def __init__(self, chunks: Iterator[bytes]) -> None:
        self.position = 0
        self._chunks = chunks
        self._buffer = memoryview(b"")

    def _fill(self) -> bool:
        self._buffer = memoryview(next(self._chunks, b""))
        return bool(self._buffer)

    def read(self, size: int) -> bytes:
        """Return `size` bytes, or fewer at the end of the stream."""
        self.position += size
        if len(self._buffer) >= size:
            data = bytes(self._buffer[:size])
            self._buffer = self._buffer[size:]
            return data
        parts = []
        while size > 0 and (self._buffer or self._fill()):
            part = self._buffer[:size]
            self._buffer = self._buffer[len(part) :]
            parts.append(bytes(part))
            size -= len(part)
        return b"".join(parts)

    def read_views(self, size: int) -> Iterator[memoryview]:
        """Yield exactly `size` bytes. Raises InvalidArgument if the stream is truncated."""
        while size > 0:
            if not self._buffer and not self._fill():
                raise InvalidArgument("invalid archive: truncated in the middle of a file")
            part = self._buffer[:size]
            self._buffer = self._buffer[len(part) :]
            size -= len(part)
            self.position += len(part)
            yield part

    def drain(self) -> None:
        while self._fill():
            pass


def read_tar_entries(source: TarByteReader) -> Iterator[tuple[TarEntry, DataReader]]:
    """Yield each entry with a function that streams its data. Raises InvalidArgument if the archive is malformed.

    The whole stream is consumed, so that a digest computed over it is complete.
    """
    global_records: dict[bytes, bytes] = {}
    records: dict[bytes, bytes] = {}
    while header := _next_header(source):
        kind = header[156:157]
        if kind in (PAX, _GLOBAL_PAX, _LONG_NAME, _LONG_LINK):
            target = global_records if kind == _GLOBAL_PAX else records
            target.update(_read_extended_header(source, kind, _parse_number(header[124:136])))
            continue
        entry = _parse_entry(header, {**global_records, **records})
        unread = _EntryData(source, entry.size)
        if _may_be_sparse(header, records):
            entry = unread.read_sparse_map(entry, header, records)
        records = {}
        yield entry, unread.views
        unread.skip()
    source.drain()


class _EntryData:
    """Streams an entry's data, and skips whatever the consumer left unread along with the padding."""

    def __init__(self, source: TarByteReader, size: int) -> None:
        self._source = source
        self._remaining = size
        self._padding = -size % BLOCK_SIZE
        self._sparse: SparseFileMap | None = None

    def read_sparse_map(self, entry: TarEntry, header: bytes, records: dict[bytes, bytes]) -> TarEntry:
        """Read the sparse map and return the entry with its expanded size. Later reads include the holes."""
        if header[156:157] == _SPARSE:
            layout = sparse.parse_gnu_sparse_map(header, self._source.read, _parse_number)
        else:
            layout = sparse.parse_pax_sparse_map(records, self._read) or SparseFileMap([(0, entry.size)], entry.size)
        if layout.stored_size != self._remaining:
            raise InvalidArgument(
                f"invalid archive: the data size of sparse file {entry.name!r} does not match its map"
            )
        self._sparse = layout
        name = _decode_name(layout.name) if layout.name else entry.name
        return entry._replace(name=name, size=layout.size, segments=layout.segments)

    def views(self) -> Iterator[memoryview]:
        """Yield the data. Holes in a sparse file are slices of `sparse.ZERO_VIEW`."""
        return self._sparse.expand(self._read_stored) if self._sparse else self._read_stored(self._remaining)

    def skip(self) -> None:
        if self._remaining:
            for _ in self._read_stored(self._remaining):
                pass
        self._source.read(self._padding)

    def _read_stored(self, size: int) -> Iterator[memoryview]:
        for view in self._source.read_views(size):
            self._remaining -= len(view)
            yield view

    def _read(self, size: int) -> bytes:
        data = self._source.read(min(size, self._remaining))
        self._remaining -= len(data)
        return data


def _may_be_sparse(header: bytes, records: dict[bytes, bytes]) -> bool:
    if header[156:157] == _SPARSE:
        return True
    return bool(records) and any(key.startswith(b"GNU.sparse.") for key in records)


def _next_header(source: TarByteReader) -> bytes:
    """Return the next header block, or b"" at the end of the archive."""
    header = source.read(BLOCK_SIZE)
    if not header or header == _END_BLOCK:
        return b""
    if len(header) < BLOCK_SIZE:
        raise InvalidArgument("invalid archive: truncated in the middle of a header")
    checksum = header[148:156]
    if sum_block(header) - sum(checksum) + 8 * 32 != _parse_number(checksum):
        raise InvalidArgument("invalid tar header: checksum mismatch")
    return header


def _parse_number(text: bytes) -> int:
    """Parse a numeric header field: octal, or base 256 if the high bit is set (GNU)."""
    if text[0] & 0x80:
        value = int.from_bytes(text, "big", signed=True)
        return value if text[0] == 0xFF else value + (1 << (8 * len(text) - 1))
    digits = text.strip(b" \0").partition(b"\0")[0]
    try:
        return int(digits, 8) if digits else 0
    except ValueError:
        raise InvalidArgument("invalid tar header: malformed numeric field") from None


def _read_extended_header(source: TarByteReader, kind: bytes, size: int) -> dict[bytes, bytes]:
    if not 0 <= size <= _MAX_EXTENDED_BYTES:
        raise InvalidArgument(
            f"invalid archive: extended header has {size} bytes, the maximum is {_MAX_EXTENDED_BYTES}"
        )
    data = b"".join(bytes(view) for view in source.read_views(size))
    source.read(-size % BLOCK_SIZE)
    if kind == _LONG_NAME:
        return {b"path": data.split(b"\0")[0]}
    if kind == _LONG_LINK:
        return {b"linkpath": data.split(b"\0")[0]}
    return sparse.merge_pax_records(_pax_records(data))


def _pax_records(data: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Parse records of the form `length key=value`, each terminated by a newline."""
    position = 0
    while position < len(data):
        digits, space, _ = data[position : position + 20].partition(b" ")
        length = int(digits) if space and digits.isdigit() else 0
        record = data[position + len(digits) + 1 : position + length]
        key, equals, value = record.partition(b"=")
        if not equals or not record.endswith(b"\n") or position + length > len(data):
            raise InvalidArgument("invalid archive: malformed pax header")
        yield key, value[:-1]
        position += length


def _parse_entry(header: bytes, records: dict[bytes, bytes]) -> TarEntry:
    kind = FILE if header[156:157] in (_OLD_FILE, _CONTIGUOUS, _SPARSE) else header[156:157]
    name = _decode_name(records.get(b"path") or _header_name(header))
    if kind == FILE and header[156:157] == _OLD_FILE and name.endswith("/"):
        kind = DIRECTORY  # pre-ustar convention
    if kind not in _SUPPORTED_TYPES:
        raise InvalidArgument(f"archive entry {name!r} has unsupported type {kind!r}")
    device = kind in (CHAR_DEVICE, BLOCK_DEVICE)
    return TarEntry(
        name=name,
        type=kind,
        mode=_parse_number(header[100:108]) & 0o7777,
        uid=_parse_bounded_field(records, b"uid", header[108:116], _MAX_ID),
        gid=_parse_bounded_field(records, b"gid", header[116:124], _MAX_ID),
        mtime=_parse_mtime(records, header[136:148]),
        size=_parse_bounded_field(records, b"size", header[124:136], _MAX_SIZE) if kind == FILE else 0,
        link=_decode_name(records.get(b"linkpath") or header[157:257].partition(b"\0")[0]),
        major=_parse_bounded_field({}, b"device", header[329:337], _MAX_DEVICE) if device else 0,
        minor=_parse_bounded_field({}, b"device", header[337:345], _MAX_DEVICE) if device else 0,
        xattrs=_parse_xattrs(records) if records else {},
    )


def _header_name(header: bytes) -> bytes:
    name = header[0:100].partition(b"\0")[0]
    prefix = header[345:500].partition(b"\0")[0] if header[257:263] == b"ustar\0" else b""
    return prefix + b"/" + name if prefix else name


def _decode_name(name: bytes) -> str:
    if len(name) > _MAX_PATH or b"\0" in name:
        raise InvalidArgument(f"invalid file name in archive: {name[:60]!r}…")
    return name.decode("utf-8", "surrogateescape")


def _parse_bounded_field(records: dict[bytes, bytes], key: bytes, digits: bytes, limit: int) -> int:
    override = records.get(key)
    if override and not override.isdigit():
        raise InvalidArgument(f"invalid archive: pax header field {key.decode()!r} is not a number")
    value = int(override) if override else _parse_number(digits)
    if not 0 <= value <= limit:
        raise InvalidArgument(f"invalid archive: {key.decode()} {value} is out of range")
    return value


def _parse_mtime(records: dict[bytes, bytes], digits: bytes) -> float:
    try:
        value = float(records[b"mtime"]) if records.get(b"mtime") else float(_parse_number(digits))
    except ValueError:
        value = math.nan
    if math.isnan(value):
        raise InvalidArgument("invalid archive: pax header field 'mtime' is not a number")
    return min(max(value, -(1 << 33)), 1 << 34)


def _parse_xattrs(records: dict[bytes, bytes]) -> dict[str, bytes]:
    prefix = PAX_XATTR_PREFIX.encode()
    try:
        return {key[len(prefix) :].decode(): value for key, value in records.items() if key.startswith(prefix)}
    except UnicodeDecodeError as error:
        raise InvalidArgument(
            f"invalid archive: extended attribute name is not valid UTF-8: {error.object[:60]!r}"
        ) from None
