"""Queues lines for a log destination that may be slow or unreachable, so that writers never wait."""

from __future__ import annotations

import asyncio
import time
from collections import deque
from contextlib import suppress

import msgspec
import structlog

from worker.runtime.base import LogLine
from worker.runtime.logdrivers.base import LogDriver

MAX_QUEUED_LINES = 10_000  # beyond this, the oldest lines are dropped
BATCH_SIZE = 500
RETRY_DELAY = 1.0  # seconds
FLUSH_TIMEOUT = 2.0  # seconds to flush when the daemon stops
log = structlog.get_logger()


class LogQueue:
    """Writes queued lines to a driver in the background. `name` identifies the log in warnings."""

    def __init__(self, name: str, driver: LogDriver) -> None:
        self._name = name
        self._driver = driver
        self._lines: deque[LogLine] = deque()
        self._dropped_count = 0
        self._is_open = False
        self._failing = False
        self._has_lines = asyncio.Event()

    def put(self, line: bytes) -> None:
        """Queue one line, including its newline."""
        if len(self._lines) >= MAX_QUEUED_LINES:
            self._lines.popleft()
            self._dropped_count += 1
        self._lines.append(LogLine(time.time_ns(), 1, line))
        self._has_lines.set()

    async def run(self) -> None:
        """Write lines until canceled, then flush the rest. A write in progress finishes first, so that it is not repeated."""
        write_task: asyncio.Task[None] | None = None
        try:
            while True:
                await self._has_lines.wait()
                write_task = asyncio.create_task(self._write_batch())
                await asyncio.shield(write_task)
                if self._failing:
                    await asyncio.sleep(RETRY_DELAY)
        finally:
            with suppress(TimeoutError):
                async with asyncio.timeout(FLUSH_TIMEOUT):
                    if write_task and not write_task.done():
                        await write_task
                    while self._lines and not self._failing:
                        await self._write_batch()
            self._driver.close()

    async def _write_batch(self) -> None:
        """Write the next batch. On failure it stays queued, because it is unknown which lines arrived."""
        lines, lost = [self._lines[number] for number in range(min(BATCH_SIZE, len(self._lines)))], self._dropped_count
        notice = [LogLine(time.time_ns(), 1, msgspec.json.encode({"lost": lost}) + b"\n")] if lost else []
        try:
            if not self._is_open:
                await self._driver.open()
                self._is_open = True
            await self._driver.send([*notice, *lines])
        except OSError as error:  # includes TimeoutError
            self._on_write_error(error)
            return
        if self._failing:
            log.info("resumed writing log", log=self._name)
        self._failing = False
        self._dequeue_written(lines, lost)

    def _on_write_error(self, error: OSError) -> None:
        if not self._failing:
            log.warning("failed to write log, will retry", log=self._name, error=str(error) or "no response")
        self._failing = True
        self._is_open = False
        self._driver.close()

    def _dequeue_written(self, lines: list[LogLine], lost: int) -> None:
        """Dequeue the written lines. Any that were evicted during the write still arrived, so they do not count as dropped."""
        evicted = min(self._dropped_count - lost, len(lines))
        self._dropped_count -= lost + evicted
        for _ in lines[evicted:]:
            self._lines.popleft()
        if not self._lines:
            self._has_lines.clear()
