"""When sessions tell their workers what changed: all that wait at the same time in one round.

The first change after a quiet time is told at once. The more messages a round took, the later the next one begins, so that a
burst of changes does not become a message for each change and worker, however many workers there are.

Docker's client removes a stack service by service, each after the answer for the one before. A node that takes the first containers
down meanwhile gives those answers ten times later: so rounds wait for the end of such a series.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from common.within import wait_event

MIN_ROUND_INTERVAL, MAX_ROUND_INTERVAL = 0.02, 5.0  # seconds from one round to the next
TARGET_MESSAGE_RATE = 1000  # messages in a second beyond which changes are gathered for longer, about
SERIES_GAP, MAX_SERIES_WAIT = (
    0.04,
    2.0,
)  # seconds: after which a series is over, and for how long a round waits for that at most

FlushCallback = Callable[[], None]


class AssignmentDebouncer:
    def __init__(self) -> None:
        self._callbacks: dict[FlushCallback, None] = {}
        self._scheduled = asyncio.Event()
        self._series = asyncio.Event()

    def schedule(self, turn: FlushCallback) -> None:
        """Call `turn` in the next round, once, however often it is asked for until then."""
        self._callbacks[turn] = None
        self._scheduled.set()

    def expect_series(self) -> None:
        """The change that is being asked for may be one of a series."""
        self._series.set()
        self._scheduled.set()

    async def run(self) -> None:
        """Rounds for ever."""
        while True:
            await self._scheduled.wait()
            await self._wait_for_series_end()
            self._scheduled.clear()
            turns, self._callbacks = self._callbacks, {}
            for turn in turns:
                turn()
            await asyncio.sleep(round_interval(len(turns)))

    async def _wait_for_series_end(self) -> None:
        clock = asyncio.get_running_loop().time
        limit = clock() + MAX_SERIES_WAIT
        while self._series.is_set() and clock() < limit:
            self._series.clear()
            await wait_event(SERIES_GAP, self._series)


def round_interval(messages: int) -> float:
    """Seconds until the next round after one of so many."""
    return min(max(messages / TARGET_MESSAGE_RATE, MIN_ROUND_INTERVAL), MAX_ROUND_INTERVAL)
