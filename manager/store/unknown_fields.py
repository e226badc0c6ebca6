"""Preserves fields written by a newer manager when this release rewrites the object.

During a rolling upgrade, managers of two releases modify the same objects. Decoding drops the fields that this release does not
know, so they are stored separately and merged back on encoding. Most objects have none and cost only one byte comparison.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import msgspec

ObjectKey = tuple[type, str]  # kind and ID
_encode = msgspec.msgpack.Encoder().encode
_decode: Callable[[bytes], Any] = msgspec.msgpack.Decoder().decode


class PreservedUnknownFields:
    """Stores the received form, as plain maps and lists, of each object that has unknown fields."""

    def __init__(self) -> None:
        self._received: dict[ObjectKey, tuple[Any, Any]] = {}  # (all fields, known fields)

    def capture(self, key: ObjectKey, received: bytes, object: msgspec.Struct | None) -> None:
        """Remember the unknown fields in `received`. `object` is its decoded form, or None if it was deleted."""
        self._received.pop(key, None)
        if object is None:
            return
        encoded = _encode(object)
        if encoded != received:
            full, subset = _decode(received), _decode(encoded)
            if _has_unknown_fields(full, subset):
                self._received[key] = full, subset

    def restore(self, key: ObjectKey, object: msgspec.Struct) -> Any:
        """Return the value to encode for the object: itself, or a map that includes its unknown fields.

        Fields whose parent was removed are not restored.
        """
        if (forms := self._received.get(key)) is None:
            return object
        return _merge_unknown_fields(_decode(_encode(object)), *forms)

    def copy(self) -> PreservedUnknownFields:
        """Return a copy for a snapshot that is encoded in another thread."""
        copied = PreservedUnknownFields()
        copied._received = dict(self._received)
        return copied


def _has_unknown_fields(full: Any, subset: Any) -> bool:
    """Return whether `full` has fields that `subset` lacks, ignoring empty and zero values."""
    if isinstance(full, dict) and isinstance(subset, dict):
        return any(
            (value and key not in subset) or _has_unknown_fields(value, subset.get(key)) for key, value in full.items()
        )
    if isinstance(full, list) and isinstance(subset, list):
        return any(_has_unknown_fields(item, other) for item, other in zip(full, subset, strict=True))
    return False


def _merge_unknown_fields(new: Any, full: Any, subset: Any) -> Any:
    """Return `new` plus the fields of `full` that `subset` lacks. Unchanged subtrees are restored in full."""
    if new == subset:
        return full
    if isinstance(new, dict) and isinstance(full, dict) and isinstance(subset, dict):
        unknown = {key: value for key, value in full.items() if key not in subset}
        return unknown | {
            key: _merge_unknown_fields(value, full.get(key), subset.get(key)) for key, value in new.items()
        }
    if isinstance(new, list) and isinstance(full, list) and isinstance(subset, list):
        pairs = list(zip(full, subset, strict=True))
        return [next((original for original, known in pairs if known == item), item) for item in new]
    return new
