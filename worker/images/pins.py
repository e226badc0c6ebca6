"""Protects the layers and blobs of operations in progress from garbage collection until a record references them."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager


class GcPinSet:
    """Holds the chain ids and blob digests pinned by one operation."""

    def __init__(self, counts: Counter[str]) -> None:
        self._counts = counts
        self._pinned: list[str] = []

    def add(self, *names: str) -> None:
        self._pinned.extend(names)
        self._counts.update(names)

    def release(self) -> None:
        self._counts -= Counter(self._pinned)  # in place, and drops the names that reach zero
        self._pinned.clear()


class GcPinTracker:
    def __init__(self) -> None:
        self._counts: Counter[str] = Counter()

    def __contains__(self, name: str) -> bool:
        return self._counts[name] > 0

    @contextmanager
    def pin_scope(self) -> Iterator[GcPinSet]:
        """Yield a pin set that is released when the block exits."""
        pins = GcPinSet(self._counts)
        try:
            yield pins
        finally:
            pins.release()
