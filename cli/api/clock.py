"""Defines the clock of commands that wait for the cluster. Simulations replace it with virtual time."""

from __future__ import annotations

from typing import Protocol


class Clock(Protocol):
    """The `time` module is the real implementation."""

    def monotonic(self) -> float: ...

    def sleep(self, seconds: float, /) -> None: ...
