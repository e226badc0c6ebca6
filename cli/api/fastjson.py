"""Encodes and decodes JSON with the standard library's C accelerator.

Importing `json` also imports `re`, which takes longer than most commands run.
"""

from __future__ import annotations

from _json import encode_basestring, encode_basestring_ascii, make_scanner

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

_JSON_WHITESPACE = " \t\r\n"


class _ScannerSettings:
    """Supplies the decoder settings that the C scanner reads. They match `json.loads`."""

    strict = True
    object_hook = object_pairs_hook = None
    parse_float, parse_int = float, int
    parse_constant = float


_scan = make_scanner(_ScannerSettings())  # type: ignore[arg-type]


def decode_json(data: bytes) -> Any:
    """Parse one JSON document, like `json.loads`. Raises ValueError."""
    text = data.decode().strip(_JSON_WHITESPACE)
    try:
        value, end = _scan(text, 0)
    except StopIteration:
        raise ValueError("invalid JSON") from None
    if end != len(text):
        raise ValueError("extra data after the JSON document")
    return value


def encode_json(value: Any) -> bytes:
    """Serialize a request body made of scalars, lists and dicts with string keys."""
    return _serialize(value).encode()


def _serialize(value: Any) -> str:
    if isinstance(value, str):
        return encode_basestring_ascii(value)
    if isinstance(value, dict):
        return (
            "{" + ",".join([f"{encode_basestring_ascii(key)}:{_serialize(item)}" for key, item in value.items()]) + "}"
        )
    if isinstance(value, list | tuple):
        return "[" + ",".join(map(_serialize, value)) + "]"
    if value is None:
        return "null"
    return str(value).lower() if isinstance(value, bool) else repr(value)


def quote_json_string(text: str) -> str:
    """Return `text` as a JSON string literal, without escaping non-ASCII characters."""
    return encode_basestring(text)
