"""Decodes request JSON into typed Structs, with the semantics of Docker's decoder.

Null means the default value, field names are case-insensitive, and unknown fields are ignored but can be reported to the caller.
Values of the wrong type are rejected with their path, as are numbers that Docker's clients could not read: an int must fit in
int64 unless its field declares another range (common/model/base.py). The length of every list and map is checked
against its limit (common/limits.py) before its entries are read.
"""

from __future__ import annotations

import json
import re
from base64 import b64decode, urlsafe_b64encode
from dataclasses import dataclass
from functools import cache
from types import NoneType, UnionType
from typing import Annotated, Any, NamedTuple, TypeVar, Union, get_args, get_origin, get_type_hints

import msgspec

from common.errors import InvalidArgument
from common.limits import INT64, MAX_JSON_DEPTH, UINT64, check_limit, entry_limit_name, out_of_range_message

T = TypeVar("T")
_STORABLE_INTS = range(INT64.start, UINT64.stop)
_GO_SYNTAX_ERRORS = {
    "Expecting property name enclosed in double quotes": "looking for beginning of object key string",
    "Expecting value": "looking for beginning of value",
    "Expecting ':' delimiter": "after object key",
    "Expecting ',' delimiter": "after a value",
}


def parse_json(data: bytes | str, kind: type[T], unknown: list[str] | None = None) -> T:
    """Decode JSON into `kind`. Raises InvalidArgument naming the field, such as `HostConfig.Memory`.

    The paths of fields that `kind` does not have are appended to `unknown`.
    """
    try:
        raw = msgspec.json.decode(data)
        too_deep = _is_too_deep(raw)
    except msgspec.DecodeError as error:
        raise InvalidArgument(_syntax_error_message(data, str(error))) from None
    except RecursionError:
        too_deep = True
    if too_deep:
        raise InvalidArgument(f"invalid JSON: nesting exceeds {MAX_JSON_DEPTH} levels")
    return convert_json_object(raw, kind, unknown)


def _syntax_error_message(data: bytes | str, reason: str) -> str:
    """Describe a JSON syntax error in Docker's wording, which clients and their tests match."""
    try:
        json.loads(data)
    except json.JSONDecodeError as error:
        if error.msg == "Extra data":
            return f"unexpected content after JSON, at character {error.pos + 1}"
        if error.pos < len(error.doc) and (context := _GO_SYNTAX_ERRORS.get(error.msg)):
            return f"invalid JSON: invalid character {error.doc[error.pos]!r} {context}"
    except (ValueError, RecursionError):
        pass
    return f"invalid JSON: {reason}"


def _is_too_deep(raw: Any) -> bool:
    """Return whether the value is nested too deeply. The check is iterative, so that later code can recurse safely."""
    level = [raw]
    for _ in range(MAX_JSON_DEPTH):
        inner = (
            value.values() if isinstance(value, dict) else value for value in level if isinstance(value, dict | list)
        )
        level = [item for items in inner for item in items]
        if not level:
            return False
    return True


def parse_base64_json_header(text: str, kind: type[T]) -> T:
    """Decode a header with base64url-encoded JSON, such as registry credentials. As in Docker, an invalid value is treated as {}."""
    text = text.replace("+", "-").replace("/", "_").rstrip("=")
    try:
        return parse_json(b64decode(text + "=" * (-len(text) % 4), altchars=b"-_", validate=True), kind)
    except (ValueError, InvalidArgument):
        return convert_json_object({}, kind)


def encode_base64_json_header(value: object) -> str:
    return urlsafe_b64encode(msgspec.json.encode(value)).decode()


def convert_json_object(raw: Any, kind: type[T], unknown: list[str] | None = None) -> T:
    """Convert already decoded JSON into `kind`, like `parse_json`."""
    normalized = _Normalizer([] if unknown is None else unknown).normalize(raw, kind, "", "entries")
    try:
        return msgspec.convert(normalized, kind)
    except msgspec.ValidationError as error:
        raise InvalidArgument(f"invalid request: {_reword_error(str(error), normalized)}") from None


def _reword_error(reason: str, raw: Any) -> str:
    """Reword a base64 validation error to match Docker's, including the offset."""
    match = re.fullmatch(r"Invalid base64 encoded string - at `\$\.(\w+)`", reason)
    if match is None:
        return reason
    text = raw[match[1]]
    invalid = re.search("[^A-Za-z0-9+/\r\n]", text)
    return f"illegal base64 data at input byte {invalid.start() if invalid else len(text)} of {match[1]}"


class _Shape(NamedTuple):
    """Describes what a type expects of a JSON array, object or number. Type hints are slow to inspect, so it is cached."""

    item: Any  # of a list
    struct: type | None
    value: Any  # of a map
    int_range: range
    is_named_tuple: bool


@cache
def _shape(kind: Any) -> _Shape:
    options = _union_members(kind)
    arguments = {get_origin(option): get_args(option) for option in options}
    struct = next((o for o in options if isinstance(o, type) and issubclass(o, msgspec.Struct)), None)
    int_range = arguments[Annotated][1] if Annotated in arguments else INT64 if int in options else _STORABLE_INTS
    is_named_tuple = isinstance(kind, type) and issubclass(kind, tuple)
    return _Shape(arguments.get(list, (Any,))[0], struct, arguments.get(dict, (str, Any))[1], int_range, is_named_tuple)


@cache
def _fields(kind: type) -> dict[str, tuple[str, Any, str]]:
    """Map each Struct field's lowercase name to (exact name, type, name of its entry limit)."""
    hints = get_type_hints(kind, include_extras=True)
    return {
        f.encode_name.lower(): (f.encode_name, _bare_type(hints[f.name]), entry_limit_name(kind, f.name))
        for f in msgspec.structs.fields(kind)
    }


def _bare_type(hint: Any) -> Any:
    """Strip the annotations of a type, unless they declare an integer range."""
    return get_args(hint)[0] if get_origin(hint) is Annotated and not isinstance(get_args(hint)[1], range) else hint


@dataclass(frozen=True)
class _Normalizer:
    """Fixes the case of keys, drops nulls, collects unknown fields, and checks lengths and integer ranges.

    msgspec validates the rest.
    """

    unknown: list[str]

    def normalize(self, raw: Any, kind: Any, path: str, limit: str) -> Any:
        """Return the normalized value. `limit` names the entry limit that applies to `raw` and to nested lists and maps."""
        if type(raw) is int and (violation := out_of_range_message(raw, _shape(kind).int_range)):
            raise InvalidArgument(f"invalid request: {path}: {violation}")
        if not isinstance(raw, (dict, list)):
            return raw
        shape = _shape(kind)
        if shape.is_named_tuple:  # it has a fixed length and no keys, and a listing has one for each file
            return raw
        if shape.struct and isinstance(raw, dict):
            return self._normalize_struct(raw, shape.struct, path)
        limit = "long_lists" if kind is Any else limit  # the exact limit applies when the value is parsed with its type
        check_limit(limit, len(raw), f"{path or 'the request'} has {len(raw)} entries")
        if isinstance(raw, list):
            return [self.normalize(value, shape.item, f"{path}[{index}]", limit) for index, value in enumerate(raw)]
        null: object = {} if _is_required_map(shape.value) else None
        return {
            key: self.normalize(
                null if value is None else value,
                shape.value,
                _join(path, key) if kind is Any else f"{path}[{key!r}]",
                limit,
            )
            for key, value in raw.items()
        }

    def _normalize_struct(self, raw: dict[str, Any], kind: type, path: str) -> dict[str, Any]:
        fields = _fields(kind)
        normalized = {}
        for key, value in raw.items():
            if value is None:
                continue  # ignored even if unknown: docker-py sends a container's network this way
            if field := fields.get(key.lower()):
                name, field_type, limit = field
                normalized[name] = self.normalize(value, field_type, _join(path, key), limit)
            else:
                self.unknown.append(_join(path, key))
        return normalized


@cache
def _is_required_map(kind: Any) -> bool:
    options = _union_members(kind)
    return NoneType not in options and any(get_origin(option) is dict for option in options)


def _union_members(kind: Any) -> tuple[Any, ...]:
    return get_args(kind) if get_origin(kind) in (Union, UnionType) else (kind,)


def _join(path: str, key: str) -> str:
    return f"{path}.{key}" if path else key
