"""Parses the maps of sparse tar members, in the old GNU format and the pax formats 0.0, 0.1 and 1.0.

Archives are untrusted, so an inconsistent map raises InvalidArgument. Child processes import this module, so it must not use
third-party packages.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import NamedTuple

from common.errors import InvalidArgument

_PAX_PREFIX = b"GNU.sparse."
_PAX_MAP_KEY = _PAX_PREFIX + b"map"
_BLOCK_SIZE = 512
_MAX_MAP_NUMBERS = 1 << 18  # two per data segment
ZERO_BUFFER = bytes(1 << 20)  # uses no memory because it is never written
ZERO_VIEW = memoryview(ZERO_BUFFER)  # holes are views of this buffer, detectable by identity

ReadFunction = Callable[[int], bytes]  # returns exactly n bytes, or fewer at EOF


class SparseFileMap(NamedTuple):
    """Describes a sparse file: its ordered (offset, length) data `segments`, its full `size` and its real `name`, if recorded."""

    segments: list[tuple[int, int]]
    size: int
    name: bytes = b""

    @property
    def stored_size(self) -> int:
        return sum(length for _, length in self.segments)

    def expand(self, data: Callable[[int], Iterator[memoryview]]) -> Iterator[memoryview]:
        """Yield the whole file including holes. `data(n)` yields the next n stored bytes."""
        position = 0
        for offset, length in self.segments:
            yield from zero_filled_views(offset - position)
            yield from data(length)
            position = offset + length
        yield from zero_filled_views(self.size - position)


def is_all_zeroes(data: memoryview) -> bool:
    """Return whether the data is all zeroes and need not be written. This also finds holes in non-sparse members."""
    if data.obj is ZERO_BUFFER:
        return True
    # startswith compares in place and stops at the first difference; == on memoryviews compares element by element.
    return ZERO_BUFFER.startswith(data)


def parse_gnu_sparse_map(header: bytes, read: ReadFunction, number: Callable[[bytes], int]) -> SparseFileMap:
    """Parse an old GNU map from the header and its extension blocks, which are consumed."""
    numbers = _parse_number_pairs(header[386:482], number)
    more = header[482]
    while more:
        block = _read_block(read)
        numbers += _check_map_size(_parse_number_pairs(block[:504], number), len(numbers))
        more = block[504]
    return _validate_map(numbers, number(header[483:495]))


def merge_pax_records(records: Iterable[tuple[bytes, bytes]]) -> dict[bytes, bytes]:
    """Return pax records by key. The repeated per-segment keys of format 0.0 are merged into a format 0.1 map."""
    merged: dict[bytes, bytes] = {}
    numbers = []
    for key, value in records:
        if key in (_PAX_PREFIX + b"offset", _PAX_PREFIX + b"numbytes"):
            numbers.append(value)
        else:
            merged[key] = value
    return {**merged, _PAX_MAP_KEY: b",".join(numbers)} if numbers else merged


def parse_pax_sparse_map(records: Mapping[bytes, bytes], read: ReadFunction) -> SparseFileMap | None:
    """Parse a pax map, or return None if the member is not sparse. A format 1.0 map is read from the start of the data."""
    fields = {key[len(_PAX_PREFIX) :]: value for key, value in records.items() if key.startswith(_PAX_PREFIX)}
    if not fields:
        return None
    size = _parse_decimal(fields.get(b"realsize") or fields.get(b"size") or b"")
    listed = (_parse_decimal(text) for text in fields.get(b"map", b"").split(b",") if text)
    return _validate_map(
        _read_leading_map(read) if fields.get(b"major") == b"1" else [*listed], size, fields.get(b"name", b"")
    )


def _read_leading_map(read: ReadFunction) -> list[int]:
    """Read a format 1.0 map: one decimal number per line (count, then offsets and lengths), padded to whole blocks."""
    text = _read_block(read)
    count = 2 * _parse_decimal(text.partition(b"\n")[0]) + 1
    _check_map_size(range(count), 0)
    blocks, lines = [text], text.count(b"\n")
    while lines < count:
        blocks.append(_read_block(read))
        lines += blocks[-1].count(b"\n")
    return [_parse_decimal(line) for line in b"".join(blocks).split(b"\n")[1:count]]


def _parse_number_pairs(data: bytes, number: Callable[[bytes], int]) -> list[int]:
    """Parse the nonempty pairs of 12-byte numbers."""
    pairs = [data[start : start + 24] for start in range(0, len(data) - 23, 24)]
    return [number(half) for pair in pairs if pair[0] for half in (pair[:12], pair[12:])]


def _validate_map(numbers: list[int], size: int, name: bytes = b"") -> SparseFileMap:
    segments = list(zip(numbers[::2], numbers[1::2], strict=False))
    end = 0
    for offset, length in segments:
        if offset < end or length < 0:
            raise _invalid_map_error()
        end = offset + length
    if len(numbers) % 2 or end > size or size >= 1 << 62:
        raise _invalid_map_error()
    return SparseFileMap([segment for segment in segments if segment[1]], size, name)


def _check_map_size(numbers: list[int] | range, before: int) -> list[int]:
    if before + len(numbers) > _MAX_MAP_NUMBERS:
        raise InvalidArgument(f"invalid archive: a sparse file has more than {_MAX_MAP_NUMBERS // 2} segments")
    return list(numbers)


def _read_block(read: ReadFunction) -> bytes:
    block = read(_BLOCK_SIZE)
    if len(block) < _BLOCK_SIZE:
        raise InvalidArgument("invalid archive: truncated in the middle of a header")
    return block


def _parse_decimal(text: bytes) -> int:
    if not text.isdigit() or len(text) > 20:
        raise _invalid_map_error()
    return int(text)


def zero_filled_views(size: int) -> Iterator[memoryview]:
    """Yield `size` zero bytes as views of ZERO_BUFFER."""
    while size > len(ZERO_VIEW):
        yield ZERO_VIEW
        size -= len(ZERO_VIEW)
    if size:
        yield ZERO_VIEW[:size]


def _invalid_map_error() -> InvalidArgument:
    return InvalidArgument("invalid archive: malformed sparse file map")
