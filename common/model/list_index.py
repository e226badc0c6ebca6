"""Looks up entries in the lists of model objects, such as a task's network attachments, without scanning them every time."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from operator import attrgetter
from typing import Any, TypeVar

T = TypeVar("T")
BY_NETWORK_ID, BY_TARGET = attrgetter("network_id"), attrgetter("target")
_MAX_SCANNED_LENGTH = 4  # shorter lists are not worth an index
_MAX_INDICES = 1024
_indices: dict[tuple[int, object], tuple[object, dict[str, list[Any]]]] = {}


def find_entries(entries: Sequence[T], key: Callable[[T], str], value: str) -> Sequence[T]:
    """Return the entries whose `key` is `value`. `key` must be the same object in every call.

    Model objects are immutable, so a list's index is cached by the list's identity. The cache keeps the list alive.
    """
    if len(entries) <= _MAX_SCANNED_LENGTH:
        return [entry for entry in entries if key(entry) == value]
    if (cached := _indices.get((id(entries), key))) is None:
        if len(_indices) >= _MAX_INDICES:
            _indices.clear()
        cached = entries, {}
        for entry in entries:
            cached[1].setdefault(key(entry), []).append(entry)
        _indices[id(entries), key] = cached  # only when complete, because other threads read the cache
    return cached[1].get(value, ())
