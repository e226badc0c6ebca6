"""Exponential backoff: each pause between tries that fail is longer than the one before, up to a longest one."""

from __future__ import annotations

from datetime import timedelta
from typing import TypeVar

T = TypeVar("T", float, timedelta)


class Backoff:
    """In seconds. `pause` is the one that is due next."""

    def __init__(self, first: float, longest: float, factor: float = 2.0) -> None:
        self._initial_delay = self.delay = first
        self._max_delay = longest
        self._factor = factor

    def next_delay(self) -> float:
        """The pause that was due: the next one is longer."""
        due, self.delay = self.delay, min(self.delay * self._factor, self._max_delay)
        return due

    def reset(self) -> None:
        self.delay = self._initial_delay


def backoff_delay(times: int, first: T, longest: T) -> T:
    """The pause after so many others, for who only counts them. One that begins as `longest`, or longer, stays as it is."""
    return min(first * 2 ** min(times, 16), max(first, longest))
