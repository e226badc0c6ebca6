"""Batches assignment updates into rounds, each of which flushes all sessions that have pending changes.

The first change after an idle period is sent immediately. The more messages a round sends, the later the next one starts, so a burst
of changes does not produce one message per change and worker.

The Docker CLI removes a stack one service at a time and waits for each response. Those responses are ten times slower if the node is
already stopping the first containers, so a round waits until a series of service deletions has ended.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from common.aio.timeouts import wait_event

MIN_ROUND_INTERVAL, MAX_ROUND_INTERVAL = 0.02, 5.0  # seconds between rounds
TARGET_MESSAGE_RATE = 1000  # messages per second, above which rounds are spaced out
# Flushing one session can take milliseconds on a large network. A whole round in one iteration of the event loop would delay
# heartbeat responses until the workers time out, reconnect and need full snapshots.
FLUSHES_PER_LOOP_ITERATION = 20
# seconds: the idle gap that ends a series, and the longest wait for it
SERIES_GAP, MAX_SERIES_WAIT = (
    0.04,
    2.0,
)

FlushCallback = Callable[[], None]


class AssignmentDebouncer:
    def __init__(self) -> None:
        self._callbacks: dict[FlushCallback, None] = {}
        self._scheduled = asyncio.Event()
        self._series = asyncio.Event()

    def schedule(self, callback: FlushCallback) -> None:
        """Call `callback` once in the next round, however often it is scheduled before then."""
        self._callbacks[callback] = None
        self._scheduled.set()

    def expect_more_changes(self) -> None:
        """Signal that the current change may be part of a series."""
        self._series.set()
        self._scheduled.set()

    async def run(self) -> None:
        while True:
            await self._scheduled.wait()
            await self._wait_for_series_end()
            self._scheduled.clear()
            callbacks, self._callbacks = self._callbacks, {}
            for count, callback in enumerate(callbacks, 1):
                callback()
                if count % FLUSHES_PER_LOOP_ITERATION == 0:
                    await asyncio.sleep(0)
            await asyncio.sleep(debounce_interval(len(callbacks)))

    async def _wait_for_series_end(self) -> None:
        clock = asyncio.get_running_loop().time
        deadline = clock() + MAX_SERIES_WAIT
        while self._series.is_set() and clock() < deadline:
            self._series.clear()
            await wait_event(SERIES_GAP, self._series)


def debounce_interval(messages: int) -> float:
    """Return the seconds to wait after a round that sent this many messages."""
    return min(max(messages / TARGET_MESSAGE_RATE, MIN_ROUND_INTERVAL), MAX_ROUND_INTERVAL)
