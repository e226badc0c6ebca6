"""What must not be collected yet although no record names it: layers and blobs of work that is under way."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager


class PinSet:
    """The pins of one piece of work: chain ids and blob digests."""

    def __init__(self, counts: Counter[str]) -> None:
        self._counts = counts
        self._pinned: list[str] = []

    def add(self, *names: str) -> None:
        self._pinned.extend(names)
        self._counts.update(names)

    def release(self) -> None:
        self._counts.subtract(self._pinned)
        self._pinned.clear()


class PinRegistry:
    def __init__(self) -> None:
        self._counts: Counter[str] = Counter()

    def __contains__(self, name: str) -> bool:
        return self._counts[name] > 0

    @contextmanager
    def pin_scope(self) -> Iterator[PinSet]:
        """What is added to the hold stays until the block ends, however it ends."""
        hold = PinSet(self._counts)
        try:
            yield hold
        finally:
            hold.release()
