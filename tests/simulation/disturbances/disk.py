"""Simulates a host's disk, which can stall, and which keeps the daemon's assignments through a reboot."""

import asyncio
from collections.abc import Callable

from common.protocol.wire import Assignments


class Disk:
    def __init__(self, clock: Callable[[], float]) -> None:
        self.assignments = Assignments()
        self.responds = asyncio.Event()
        self.responds.set()
        self._clock = clock
        self._stalled_at = 0.0

    def stall(self) -> None:
        self._stalled_at = self._clock()
        self.responds.clear()

    def resume(self) -> None:
        self.responds.set()

    def seconds_stalled(self) -> float:
        return 0.0 if self.responds.is_set() else self._clock() - self._stalled_at
