"""Implements the Protocol Buffers wire format, for the subset of proto3 that BuildKit's services use.

A message is a Struct whose fields are annotated with their numbers: `digest: Annotated[str, 1] = ""`. Supported types are str,
bytes, int (int64 and types encoded the same way), bool, datetime (Timestamp), optional nested messages, tuples of these, and
dicts (maps). Unknown fields are skipped, as the format requires, and default values are not written.
"""

from __future__ import annotations

import types
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import cache
from typing import Annotated, Any, TypeVar, Union, get_args, get_origin, get_type_hints

import msgspec

from common.errors import InvalidArgument
from common.protocol.protowire import BYTES, VARINT, encode_varint, iter_protobuf_fields, to_signed64

M = TypeVar("M", bound="ProtobufMessage")


class ProtobufMessage(msgspec.Struct, frozen=True, kw_only=True):
    """The base class of all messages. Every field must have a default."""


class _Timestamp(ProtobufMessage, frozen=True, kw_only=True):
    seconds: Annotated[int, 1] = 0
    nanos: Annotated[int, 2] = 0


@dataclass(frozen=True)
class _Codec:
    """Encodes and decodes a value without its tag."""

    wire_type: int
    write: Callable[[Any], bytes]
    read: Callable[[Any], Any]


@dataclass(frozen=True)
class _Field:
    name: str
    number: int
    codec: _Codec
    repeated: bool = False
    map_codecs: tuple[_Codec, _Codec] | None = None


def encode_protobuf(message: ProtobufMessage) -> bytes:
    parts: list[bytes] = []
    for field in _fields(type(message)):
        value = getattr(message, field.name)
        if field.map_codecs:
            parts += [_encode_map_entry(field, key, item) for key, item in value.items()]
        elif field.repeated:
            parts += [_encode_field(field.number, field.codec, item) for item in value]
        elif value is not None and (value or isinstance(value, ProtobufMessage)):
            parts.append(_encode_field(field.number, field.codec, value))
    return b"".join(parts)


def decode_protobuf(data: bytes, kind: type[M]) -> M:
    """Decode a message of type `kind`. Raises InvalidArgument if the data is malformed."""
    fields = _fields_by_number(kind)
    values: dict[str, Any] = {}
    try:
        for number, wire, raw in iter_protobuf_fields(data):
            field = fields.get(number)
            if field is None:
                continue
            if wire != field.codec.wire_type:
                raise ValueError(f"field {number} has unexpected wire type {wire}")
            _store_field(values, field, raw)
    except (ValueError, IndexError) as error:
        raise InvalidArgument(f"invalid protobuf message {kind.__name__}: {error}") from None
    return kind(**{name: tuple(value) if isinstance(value, list) else value for name, value in values.items()})


def _store_field(values: dict[str, Any], field: _Field, raw: Any) -> None:
    if field.map_codecs:
        key, item = _decode_map_entry(field.map_codecs, raw)
        values.setdefault(field.name, {})[key] = item
    elif field.repeated:
        values.setdefault(field.name, []).append(field.codec.read(raw))
    else:
        values[field.name] = field.codec.read(raw)


def _decode_map_entry(codecs: tuple[_Codec, _Codec], raw: bytes) -> tuple[Any, Any]:
    values = {number: value for number, _, value in iter_protobuf_fields(raw)}
    return tuple(
        codec.read(values.get(number, b"" if codec.wire_type == BYTES else 0)) for number, codec in enumerate(codecs, 1)
    )


def _encode_map_entry(field: _Field, key: Any, value: Any) -> bytes:
    assert field.map_codecs
    return _encode_field(
        field.number,
        _BYTES_CODEC,
        _encode_field(1, field.map_codecs[0], key) + _encode_field(2, field.map_codecs[1], value),
    )


def _encode_field(number: int, codec: _Codec, value: Any) -> bytes:
    data = codec.write(value)
    length = encode_varint(len(data)) if codec.wire_type == BYTES else b""
    return encode_varint(number << 3 | codec.wire_type) + length + data


def _encode_timestamp(moment: datetime) -> bytes:
    return encode_protobuf(_Timestamp(seconds=int(moment.timestamp() // 1), nanos=moment.microsecond * 1000))


def _decode_timestamp(data: bytes) -> datetime:
    stamp = decode_protobuf(data, _Timestamp)
    return datetime.fromtimestamp(stamp.seconds, UTC).replace(microsecond=stamp.nanos // 1000)


_BYTES_CODEC = _Codec(BYTES, bytes, bytes)
_CODECS: dict[Any, _Codec] = {
    str: _Codec(BYTES, str.encode, lambda raw: raw.decode("utf-8", "surrogateescape")),
    bytes: _BYTES_CODEC,
    int: _Codec(VARINT, encode_varint, to_signed64),
    bool: _Codec(VARINT, lambda value: encode_varint(int(value)), bool),
    datetime: _Codec(BYTES, _encode_timestamp, _decode_timestamp),
}


@cache
def _fields(kind: type[ProtobufMessage]) -> tuple[_Field, ...]:
    hints = get_type_hints(kind, include_extras=True)
    return tuple(_make_field(name, *get_args(hints[name])[:2]) for name in kind.__struct_fields__)


@cache
def _fields_by_number(kind: type[ProtobufMessage]) -> dict[int, _Field]:
    return {field.number: field for field in _fields(kind)}


def _make_field(name: str, hint: Any, number: int) -> _Field:
    origin, inner = get_origin(hint), get_args(hint)
    if origin is dict:
        return _Field(name, number, _BYTES_CODEC, map_codecs=(_codec_for(inner[0]), _codec_for(inner[1])))
    if origin is tuple:
        return _Field(name, number, _codec_for(inner[0]), repeated=True)
    if origin in (Union, types.UnionType):
        hint = next(member for member in inner if member is not type(None))
    return _Field(name, number, _codec_for(hint))


def _codec_for(hint: Any) -> _Codec:
    if codec := _CODECS.get(hint):
        return codec
    return _Codec(BYTES, encode_protobuf, lambda raw: decode_protobuf(raw, hint))
