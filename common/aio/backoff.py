"""Computes retry delays with capped exponential backoff."""

from __future__ import annotations

from datetime import timedelta
from typing import TypeVar

T = TypeVar("T", float, timedelta)


class Backoff:
    """Tracks the delay between retries. `delay` is the next one, in seconds."""

    def __init__(self, initial: float, maximum: float, factor: float = 2.0) -> None:
        self._initial_delay = self.delay = initial
        self._max_delay = maximum
        self._factor = factor

    def next_delay(self) -> float:
        """Return the current delay and increase it for the next retry."""
        delay, self.delay = self.delay, min(self.delay * self._factor, self._max_delay)
        return delay

    def reset(self) -> None:
        self.delay = self._initial_delay


def backoff_delay(times: int, initial: T, maximum: T) -> T:
    """Return `initial` doubled `times` times, capped at `maximum`. If `initial` already exceeds the cap, return it unchanged."""
    return min(initial * 2 ** min(times, 16), max(initial, maximum))
