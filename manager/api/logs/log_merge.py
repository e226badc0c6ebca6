"""Merges several logs, each already sorted, in timestamp order."""

from __future__ import annotations

import asyncio
from collections import Counter, defaultdict
from datetime import UTC, datetime, timedelta
from heapq import heappop, heappush
from itertools import count
from typing import Generic, TypeVar

T = TypeVar("T")
MAX_BUFFERED_LINES = 100  # lines buffered per log for a slow client
IDLE_LOG_TIMEOUT = 1.0  # seconds that an idle log can delay the others
LIVE_LINE_AGE = timedelta(seconds=1)  # a log with a line this recent has no backlog


class LogMerger(Generic[T]):
    """Accepts lines from each log through `add` and returns them in timestamp order through `pop_oldest_line`."""

    def __init__(self, idle_timeout: float = IDLE_LOG_TIMEOUT) -> None:
        self._idle_timeout = idle_timeout
        self._heap: list[tuple[datetime, int, str, T]] = []
        self._sequence = count()
        self._buffer_slots: dict[str, asyncio.Semaphore] = defaultdict(lambda: asyncio.Semaphore(MAX_BUFFERED_LINES))
        self._buffered_counts: Counter[str] = Counter()
        self._open_logs: set[str] = set()
        self._pending_logs: set[str] = set()  # logs that may still deliver the oldest line
        self._changed = asyncio.Event()

    def register_log(self, log: str) -> None:
        self._open_logs.add(log)
        self._pending_logs.add(log)

    def mark_log_ended(self, log: str) -> None:
        self._open_logs.discard(log)
        self._record_activity(log)

    def _record_activity(self, log: str) -> None:
        self._pending_logs.discard(log)
        self._changed.set()

    async def add(self, log: str, timestamp: datetime, line: T) -> None:
        """Buffer a line, waiting while this log's buffer is full."""
        await self._buffer_slots[log].acquire()
        heappush(self._heap, (timestamp, next(self._sequence), log, line))
        self._buffered_counts[log] += 1
        self._record_activity(log)

    @property
    def is_empty(self) -> bool:
        return not self._heap

    @property
    def is_finished(self) -> bool:
        return not self._heap and not self._open_logs

    async def wait_for_change(self) -> None:
        """Wait until a log adds a line or closes."""
        self._changed.clear()
        await self._changed.wait()

    async def pop_oldest_line(self) -> T:
        """Return the oldest line, after briefly waiting for logs that may hold older lines. The buffer must not be empty."""
        try:
            async with asyncio.timeout(self._idle_timeout if self._pending_logs else None):
                while self._pending_logs:
                    await self.wait_for_change()
        except TimeoutError:
            self._pending_logs.clear()
        timestamp, _, log, line = heappop(self._heap)
        self._buffer_slots[log].release()
        self._buffered_counts[log] -= 1
        if not self._buffered_counts[log] and log in self._open_logs and datetime.now(UTC) - timestamp > LIVE_LINE_AGE:
            self._pending_logs.add(log)
        return line
