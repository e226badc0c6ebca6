"""Preserves fields written by a newer manager when this release rewrites the object.

During a rolling upgrade, managers of two releases modify the same objects. Decoding drops the fields that this release does not
know, so they are stored separately and merged back on encoding. Most objects have none and cost only one byte comparison.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import msgspec

ObjectKey = tuple[str, str]  # kind and ID
_encode = msgspec.msgpack.Encoder().encode
_decode: Callable[[bytes], Any] = msgspec.msgpack.Decoder().decode


class UnknownFields:
    """Stores the received form, as plain maps and lists, of each object that has unknown fields."""

    def __init__(self) -> None:
        self._received: dict[ObjectKey, tuple[Any, Any]] = {}  # (all fields, known fields)

    def capture(self, key: ObjectKey, received: bytes, object: msgspec.Struct | None) -> None:
        """Remember the unknown fields in `received`. `object` is its decoded form, or None if it was deleted."""
        self._received.pop(key, None)
        if object is None:
            return
        known = _encode(object)
        if known != received:
            everything, part = _decode(received), _decode(known)
            if _has_unknown_fields(everything, part):
                self._received[key] = everything, part

    def encode(self, key: ObjectKey, object: msgspec.Struct) -> bytes:
        """Encode the object with its unknown fields restored, except for those whose parent was removed."""
        data = _encode(object)
        if (found := self._received.get(key)) is None:
            return data
        return _encode(_merge_unknown_fields(_decode(data), *found))

    def copy(self) -> UnknownFields:
        """Return a copy for a snapshot that is encoded in another thread."""
        copied = UnknownFields()
        copied._received = dict(self._received)
        return copied


def _has_unknown_fields(everything: Any, part: Any) -> bool:
    """Return whether `everything` has fields that `part` lacks, ignoring empty and zero values."""
    if isinstance(everything, dict) and isinstance(part, dict):
        return any(
            (value and key not in part) or _has_unknown_fields(value, part.get(key))
            for key, value in everything.items()
        )
    if isinstance(everything, list) and isinstance(part, list):
        return any(_has_unknown_fields(one, other) for one, other in zip(everything, part, strict=True))
    return False


def _merge_unknown_fields(new: Any, everything: Any, part: Any) -> Any:
    """Return `new` plus the fields of `everything` that `part` lacks. Unchanged subtrees are restored in full."""
    if new == part:
        return everything
    if isinstance(new, dict) and isinstance(everything, dict) and isinstance(part, dict):
        kept = {key: value for key, value in everything.items() if key not in part}
        return kept | {
            key: _merge_unknown_fields(value, everything.get(key), part.get(key)) for key, value in new.items()
        }
    if isinstance(new, list) and isinstance(everything, list) and isinstance(part, list):
        pairs = list(zip(everything, part, strict=True))
        return [next((whole for whole, known in pairs if known == item), item) for item in new]
    return new
