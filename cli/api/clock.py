"""Defines the clock of commands that wait for the cluster, and paces their polls. Simulations use virtual time."""

from __future__ import annotations

from typing import Protocol

MIN_POLL_INTERVAL = 0.01  # seconds
_POLL_INTERVAL_SHARE = 0.1  # of the time waited so far


class Clock(Protocol):
    """The `time` module is the real implementation."""

    def monotonic(self) -> float: ...

    def sleep(self, seconds: float, /) -> None: ...


class PollTimer:
    """Paces the polls of one wait. The interval grows with the time waited, so it adds at most a tenth to a short wait."""

    def __init__(self, clock: Clock, max_interval: float) -> None:
        self._clock = clock
        self._max_interval = max_interval
        self._started_at = clock.monotonic()

    @property
    def elapsed(self) -> float:
        return self._clock.monotonic() - self._started_at

    def sleep(self) -> None:
        interval = max(self.elapsed * _POLL_INTERVAL_SHARE, MIN_POLL_INTERVAL)
        self._clock.sleep(min(interval, self._max_interval))
