"""Sparse files in tar archives: where their data lies. GNU tar's own format and those of its pax headers (0.0, 0.1, 1.0).

Archives come from anybody: a map that cannot be is InvalidArgument. Standard library only: child processes import this.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import NamedTuple

from common.errors import InvalidArgument

_PREFIX = b"GNU.sparse."
_MAP = _PREFIX + b"map"
_BLOCK = 512
_MAX_NUMBERS = 1 << 18  # two for each piece of data
NOTHING = bytes(1 << 20)  # takes no memory, as nobody writes it
ZEROES = memoryview(NOTHING)  # what holes are read as: a reader may know them by the object

Read = Callable[[int], bytes]  # exactly so many bytes, or less at the archive's end


class Sparse(NamedTuple):
    """`segments`: (offset, length) of the data, in order; `size`: of the file; `name`: of the file, where it is told here."""

    segments: list[tuple[int, int]]
    size: int
    name: bytes = b""

    @property
    def stored(self) -> int:
        return sum(length for _, length in self.segments)

    def views(self, data: Callable[[int], Iterator[memoryview]]) -> Iterator[memoryview]:
        """The whole file in pieces: `data(n)` gives the next n stored bytes."""
        position = 0
        for offset, length in self.segments:
            yield from hole(offset - position)
            yield from data(length)
            position = offset + length
        yield from hole(self.size - position)


def is_hole(data: memoryview) -> bool:
    """Whether a file need not hold this: also archives whose writers knew of no holes are full of them."""
    if data.obj is NOTHING:
        return True
    # startswith compares in place, and stops at the first byte that differs; == of views goes byte by byte.
    return NOTHING.startswith(data)


def of_header(header: bytes, read: Read, number: Callable[[bytes], int]) -> Sparse:
    """GNU tar's own format: the map is in the header and in blocks behind it, which are read."""
    numbers = _numbers(header[386:482], number)
    more = header[482]
    while more:
        block = _exact(read)
        numbers += _few(_numbers(block[:504], number), len(numbers))
        more = block[504]
    return _checked(numbers, number(header[483:495]))


def fold(records: Iterable[tuple[bytes, bytes]]) -> dict[bytes, bytes]:
    """Pax records by key. Format 0.0 repeats two keys for each segment: they become the list that 0.1 writes."""
    found: dict[bytes, bytes] = {}
    numbers = []
    for key, value in records:
        if key in (_PREFIX + b"offset", _PREFIX + b"numbytes"):
            numbers.append(value)
        else:
            found[key] = value
    return {**found, _MAP: b",".join(numbers)} if numbers else found


def of_records(records: Mapping[bytes, bytes], read: Read) -> Sparse | None:
    """The pax formats; None where the records tell of no sparse file. The map of 1.0 is read from the start of the data."""
    told = {key[len(_PREFIX) :]: value for key, value in records.items() if key.startswith(_PREFIX)}
    if not told:
        return None
    size = _decimal(told.get(b"realsize") or told.get(b"size") or b"")
    listed = (_decimal(text) for text in told.get(b"map", b"").split(b",") if text)
    return _checked(_leading(read) if told.get(b"major") == b"1" else [*listed], size, told.get(b"name", b""))


def _leading(read: Read) -> list[int]:
    """Lines of decimal numbers: how many segments, then offset and length of each; padded to whole blocks."""
    text = _exact(read)
    count = 2 * _decimal(text.partition(b"\n")[0]) + 1
    _few(range(count), 0)
    blocks, lines = [text], text.count(b"\n")
    while lines < count:
        blocks.append(_exact(read))
        lines += blocks[-1].count(b"\n")
    return [_decimal(line) for line in b"".join(blocks).split(b"\n")[1:count]]


def _numbers(data: bytes, number: Callable[[bytes], int]) -> list[int]:
    """Pairs of twelve bytes each, up to the first that is empty."""
    pairs = [data[start : start + 24] for start in range(0, len(data) - 23, 24)]
    return [number(half) for pair in pairs if pair[0] for half in (pair[:12], pair[12:])]


def _checked(numbers: list[int], size: int, name: bytes = b"") -> Sparse:
    segments = list(zip(numbers[::2], numbers[1::2], strict=False))
    end = 0
    for offset, length in segments:
        if offset < end or length < 0:
            raise _broken()
        end = offset + length
    if len(numbers) % 2 or end > size or size >= 1 << 62:
        raise _broken()
    return Sparse([segment for segment in segments if segment[1]], size, name)


def _few(numbers: list[int] | range, before: int) -> list[int]:
    if before + len(numbers) > _MAX_NUMBERS:
        raise InvalidArgument(f"the archive has a sparse file of more than {_MAX_NUMBERS // 2} pieces")
    return list(numbers)


def _exact(read: Read) -> bytes:
    block = read(_BLOCK)
    if len(block) < _BLOCK:
        raise InvalidArgument("the archive ends in the middle of a header: it is truncated")
    return block


def _decimal(text: bytes) -> int:
    if not text.isdigit() or len(text) > 20:
        raise _broken()
    return int(text)


def hole(size: int) -> Iterator[memoryview]:
    """So many zeroes."""
    while size > len(ZEROES):
        yield ZEROES
        size -= len(ZEROES)
    if size:
        yield ZEROES[:size]


def _broken() -> InvalidArgument:
    return InvalidArgument("the archive has a sparse file whose map of pieces is invalid")
