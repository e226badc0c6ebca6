"""When sessions tell their workers what changed: all that wait at the same time in one round.

The first change after a quiet time is told at once. The more messages a round took, the later the next one begins, so that a
burst of changes does not become a message for each change and worker, however many workers there are.

Docker's client removes a stack service by service, each after the answer for the one before. A node that takes the first containers
down meanwhile gives those answers ten times later: so rounds wait for the end of such a series.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from common.within import within

SHORTEST, LONGEST = 0.02, 5.0  # seconds from one round to the next
RATE = 1000  # messages in a second beyond which changes are gathered for longer, about
GAP, SERIES = 0.04, 2.0  # seconds: after which a series is over, and for how long a round waits for that at most

Turn = Callable[[], None]


class Debounce:
    def __init__(self) -> None:
        self._waiting: dict[Turn, None] = {}
        self._asked = asyncio.Event()
        self._series = asyncio.Event()

    def ask(self, turn: Turn) -> None:
        """Call `turn` in the next round, once, however often it is asked for until then."""
        self._waiting[turn] = None
        self._asked.set()

    def more_may_follow(self) -> None:
        """The change that is being asked for may be one of a series."""
        self._series.set()
        self._asked.set()

    async def run(self) -> None:
        """Rounds for ever."""
        while True:
            await self._asked.wait()
            await self._end_of_series()
            self._asked.clear()
            turns, self._waiting = self._waiting, {}
            for turn in turns:
                turn()
            await asyncio.sleep(pause(len(turns)))

    async def _end_of_series(self) -> None:
        clock = asyncio.get_running_loop().time
        limit = clock() + SERIES
        while self._series.is_set() and clock() < limit:
            self._series.clear()
            await within(GAP, self._series)


def pause(messages: int) -> float:
    """Seconds until the next round after one of so many."""
    return min(max(messages / RATE, SHORTEST), LONGEST)
