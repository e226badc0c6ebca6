"""Merges several logs, whose lines arrive in batches, in timestamp order.

A log with a backlog may deliver more old lines, so no line is returned that is newer than the last one buffered for such a log.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta

from common.aio.timeouts import wait_event
from common.log_buffer import LogBuffer, pop_merged_lines

BATCH_LINES = 4096  # divided among the logs; less than twice as many lines are buffered
MIN_BATCH_LINES = 32  # per log
MAX_BUFFERED_BYTES = 1 << 20  # per log, plus one chunk from its node
IDLE_LOG_TIMEOUT = 1.0  # seconds that an idle log can delay the others
LIVE_LINE_AGE = timedelta(seconds=1)  # a log with a line this recent has no backlog
_NO_LINE_YET = datetime.min.replace(tzinfo=UTC)


class _Log(LogBuffer[datetime, bytes]):
    def __init__(self) -> None:
        super().__init__()
        self.last_time = _NO_LINE_YET
        self.idle_deadline: float | None = None  # loop time until which the other logs wait for its next batch
        self.is_idle = False
        self.is_open = True
        self.has_space = asyncio.Event()

    def is_full(self, max_lines: int) -> bool:
        return len(self.lines) >= max_lines or sum(map(len, self.lines)) >= MAX_BUFFERED_BYTES


class LogMerger:
    """Accepts lines from each log through `add` and returns them in timestamp order through `pop_oldest_lines`."""

    def __init__(self, idle_timeout: float = IDLE_LOG_TIMEOUT) -> None:
        self._idle_timeout = idle_timeout
        self._logs: dict[str, _Log] = {}  # those that are open or have buffered lines
        self._changed = asyncio.Event()

    def register_log(self, name: str) -> None:
        self._logs[name] = _Log()

    def mark_log_ended(self, name: str) -> None:
        self._logs[name].is_open = False
        self._changed.set()

    def mark_log_idle(self, name: str) -> None:
        """Stop waiting for a log until it adds lines again."""
        self._logs[name].is_idle = True
        self._changed.set()

    async def add(self, name: str, times: Sequence[datetime], lines: Sequence[bytes]) -> None:
        """Buffer lines, waiting while this log's buffer is full."""
        log = self._logs[name]
        log.is_idle = False
        log.idle_deadline = math.inf

        size = self._batch_size
        for start in range(0, len(lines), size):
            log.extend(times[start : start + size], lines[start : start + size])
            log.last_time = log.times[-1]
            self._changed.set()
            if log.is_full(size):
                log.has_space.clear()
                await log.has_space.wait()

        log.idle_deadline = None
        self._changed.set()

    @property
    def is_finished(self) -> bool:
        return not self._logs

    @property
    def _batch_size(self) -> int:
        return max(BATCH_LINES // len(self._logs), MIN_BATCH_LINES)

    async def pop_oldest_lines(self) -> list[bytes]:
        """Return the oldest lines, after briefly waiting for logs that may hold older ones. Return none if a log has ended."""
        await asyncio.sleep(0)  # lets the logs refill their buffers, and other requests run
        while (delay := self._update_deadlines()) > 0:
            self._changed.clear()
            await wait_event(None if delay == math.inf else delay, self._changed)

        until = min((log.last_time for log in self._find_backlogs() if log.lines), default=None)
        lines = pop_merged_lines(self._logs.values(), until)

        size = self._batch_size
        for log in self._logs.values():
            if not log.is_full(size):
                log.has_space.set()
        self._logs = {name: log for name, log in self._logs.items() if log.is_open or log.lines}
        return lines

    def _update_deadlines(self) -> float:
        """Start the timeouts of the logs with a backlog, and return the seconds to wait unless a log changes."""
        if not any(log.lines or not log.is_open for log in self._logs.values()):
            return math.inf

        now = asyncio.get_running_loop().time()
        deadline = now
        for log in self._find_backlogs():
            if log.idle_deadline is None:  # also if it still has lines, so that idle logs time out concurrently
                log.idle_deadline = now + self._idle_timeout
            if not log.lines:
                deadline = max(deadline, log.idle_deadline)
        return deadline - now

    def _find_backlogs(self) -> list[_Log]:
        live_since = datetime.now(UTC) - LIVE_LINE_AGE
        return [log for log in self._logs.values() if log.is_open and not log.is_idle and log.last_time < live_since]
