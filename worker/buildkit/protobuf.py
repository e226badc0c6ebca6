"""Protocol Buffers' wire format for typed messages, as much of proto3 as BuildKit's services use.

A message is a Struct whose fields name their numbers: `digest: Annotated[str, 1] = ""`. Kinds: str, bytes, int (int64 and all
that are written like it), bool, datetime (Timestamp), another message (or None), tuples of these, and dicts (maps).
Fields that a class does not name are skipped, as the format demands; values at their default are not written.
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
from common.protowire import BYTES, VARINT, signed, split, varint

M = TypeVar("M", bound="Message")


class Message(msgspec.Struct, frozen=True, kw_only=True):
    """Base of all messages; every field has a default."""


class _Timestamp(Message, frozen=True, kw_only=True):
    seconds: Annotated[int, 1] = 0
    nanos: Annotated[int, 2] = 0


@dataclass(frozen=True)
class _Kind:
    """How one value is written: without number, and back from what was on the wire."""

    wire: int
    write: Callable[[Any], bytes]
    read: Callable[[Any], Any]


@dataclass(frozen=True)
class _Field:
    name: str
    number: int
    kind: _Kind
    many: bool = False
    pairs: tuple[_Kind, _Kind] | None = None


def encode(message: Message) -> bytes:
    parts: list[bytes] = []
    for field in _fields(type(message)):
        value = getattr(message, field.name)
        if field.pairs:
            parts += [_entry(field, key, item) for key, item in value.items()]
        elif field.many:
            parts += [_tagged(field.number, field.kind, item) for item in value]
        elif value is not None and (value or isinstance(value, Message)):
            parts.append(_tagged(field.number, field.kind, value))
    return b"".join(parts)


def decode(data: bytes, kind: type[M]) -> M:
    """Raises InvalidArgument on what is no such message."""
    fields = _numbered(kind)
    values: dict[str, Any] = {}
    try:
        for number, wire, raw in split(data):
            field = fields.get(number)
            if field is None:
                continue
            if wire != field.kind.wire:
                raise ValueError(f"field {number} has wire type {wire}")
            _keep(values, field, raw)
    except (ValueError, IndexError) as error:
        raise InvalidArgument(f"not a {kind.__name__} of Protocol Buffers: {error}") from None
    return kind(**{name: tuple(value) if isinstance(value, list) else value for name, value in values.items()})


def _keep(values: dict[str, Any], field: _Field, raw: Any) -> None:
    if field.pairs:
        key, item = _pair(field.pairs, raw)
        values.setdefault(field.name, {})[key] = item
    elif field.many:
        values.setdefault(field.name, []).append(field.kind.read(raw))
    else:
        values[field.name] = field.kind.read(raw)


def _pair(kinds: tuple[_Kind, _Kind], raw: bytes) -> tuple[Any, Any]:
    found = {number: value for number, _, value in split(raw)}
    return tuple(kind.read(found.get(number, b"" if kind.wire == BYTES else 0)) for number, kind in enumerate(kinds, 1))


def _entry(field: _Field, key: Any, value: Any) -> bytes:
    assert field.pairs
    return _tagged(field.number, _BLOB, _tagged(1, field.pairs[0], key) + _tagged(2, field.pairs[1], value))


def _tagged(number: int, kind: _Kind, value: Any) -> bytes:
    data = kind.write(value)
    length = varint(len(data)) if kind.wire == BYTES else b""
    return varint(number << 3 | kind.wire) + length + data


def _write_moment(moment: datetime) -> bytes:
    return encode(_Timestamp(seconds=int(moment.timestamp() // 1), nanos=moment.microsecond * 1000))


def _read_moment(data: bytes) -> datetime:
    stamp = decode(data, _Timestamp)
    return datetime.fromtimestamp(stamp.seconds, UTC).replace(microsecond=stamp.nanos // 1000)


_BLOB = _Kind(BYTES, bytes, bytes)
_KINDS: dict[Any, _Kind] = {
    str: _Kind(BYTES, str.encode, lambda raw: raw.decode("utf-8", "surrogateescape")),
    bytes: _BLOB,
    int: _Kind(VARINT, varint, signed),
    bool: _Kind(VARINT, lambda value: varint(int(value)), bool),
    datetime: _Kind(BYTES, _write_moment, _read_moment),
}


@cache
def _fields(kind: type[Message]) -> tuple[_Field, ...]:
    hints = get_type_hints(kind, include_extras=True)
    return tuple(_field(name, *get_args(hints[name])[:2]) for name in kind.__struct_fields__)


@cache
def _numbered(kind: type[Message]) -> dict[int, _Field]:
    return {field.number: field for field in _fields(kind)}


def _field(name: str, hint: Any, number: int) -> _Field:
    origin, inner = get_origin(hint), get_args(hint)
    if origin is dict:
        return _Field(name, number, _BLOB, pairs=(_kind(inner[0]), _kind(inner[1])))
    if origin is tuple:
        return _Field(name, number, _kind(inner[0]), many=True)
    if origin in (Union, types.UnionType):
        hint = next(one for one in inner if one is not type(None))
    return _Field(name, number, _kind(hint))


def _kind(hint: Any) -> _Kind:
    if found := _KINDS.get(hint):
        return found
    return _Kind(BYTES, encode, lambda raw: decode(raw, hint))
