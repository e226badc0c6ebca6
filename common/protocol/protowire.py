"""Handles the Protocol Buffers wire format without a schema. Child processes import this module, so it must stay lightweight."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

VARINT, _FIXED64, BYTES, _FIXED32 = 0, 1, 2, 5


def encode_varint(value: int) -> bytes:
    value &= (1 << 64) - 1  # negative numbers are written in two's complement
    out = bytearray()
    while value > 0x7F:
        out.append(value & 0x7F | 0x80)
        value >>= 7
    out.append(value)
    return bytes(out)


def iter_protobuf_fields(data: bytes) -> Iterator[tuple[int, int, Any]]:
    """Yield the number, wire type and value (int or bytes) of each field. Raises ValueError or IndexError."""
    offset = 0
    while offset < len(data):
        tag, offset = _read_varint(data, offset)
        wire = tag & 7
        if wire == VARINT:
            value, offset = _read_varint(data, offset)
            yield tag >> 3, wire, value
            continue
        if wire == BYTES:
            length, offset = _read_varint(data, offset)
        elif wire in (_FIXED64, _FIXED32):
            length = 8 if wire == _FIXED64 else 4
        else:
            raise ValueError(f"unknown wire type {wire}")
        if offset + length > len(data):
            raise ValueError("truncated field")
        yield tag >> 3, wire, data[offset : offset + length]
        offset += length


def _read_varint(data: bytes, offset: int) -> tuple[int, int]:
    if data[offset] < 0x80:  # fast path for tags and short lengths
        return data[offset], offset + 1
    result = 0
    for shift in range(0, 70, 7):
        byte = data[offset]
        offset += 1
        result |= (byte & 0x7F) << shift
        if byte < 0x80:
            return result, offset
    raise ValueError("varint is longer than 10 bytes")


def to_signed64(value: int) -> int:
    return value - (1 << 64) if value >> 63 else value
