"""Reads a task's log. If the connection is lost, reading resumes once the task's node has reconnected to a manager."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from datetime import datetime

from msgspec.structs import replace

from common.errors import ShoalError, Unavailable
from common.protocol.log_context import NO_CONTEXT
from common.protocol.wire import LogChunk, LogRequest

RECONNECT_TIMEOUT = 10.0  # seconds
RETRY_DELAY = 0.3  # seconds

Line = tuple[datetime, int, bytes]  # same layout as in LogChunk
OpenLogStream = Callable[[LogRequest], AsyncGenerator[LogChunk, None]]


class TaskLogReader:
    """Reads one task's log, opening a new stream after each disconnect."""

    def __init__(self, open_stream: OpenLogStream, options: LogRequest) -> None:
        self._open_stream = open_stream
        self._options = options
        self._first_timestamp: datetime | None = None
        self._last_timestamp: datetime | None = None
        self._lines_at_timestamp = 0  # lines received with _last_timestamp
        self._duplicates_to_skip = 0  # how many of them the new stream will repeat

    async def batches(self) -> AsyncGenerator[list[Line], None]:
        """Yield the log's lines. An empty batch means that a followed log has no backlog left.

        Raises ShoalError on failure, after yielding the lines received so far.
        """
        lost: tuple[float, str] | None = None  # time and cause of the disconnect
        while True:
            try:
                async with aclosing(self._open_stream(self._resume_request())) as chunks:
                    async for chunk in chunks:
                        if lines := self._skip_duplicates(chunk.lines):
                            self._record_position(lines)
                            yield lines
                        elif not chunk.lines and not chunk.end:
                            yield []
                        if chunk.error and not chunk.lost:
                            raise ShoalError(chunk.error)
                        lost = (time.monotonic(), chunk.error) if chunk.lost else None
            except Unavailable as error:
                if lost is None:
                    if not self._options.follow:
                        raise
                    lost = (time.monotonic(), error.message)  # a restarted node may not have reconnected yet
            if lost is None:
                return
            if time.monotonic() - lost[0] > RECONNECT_TIMEOUT:
                raise Unavailable(lost[1])
            await asyncio.sleep(RETRY_DELAY)

    def _resume_request(self) -> LogRequest:
        self._duplicates_to_skip = self._lines_at_timestamp
        if self._last_timestamp is None:
            return self._options
        # Whether a line is context depends on the lines before it, so such a search is repeated from its start.
        since = self._last_timestamp if self._options.context == NO_CONTEXT else self._first_timestamp
        return replace(self._options, since=since, tail=-1)

    def _skip_duplicates(self, lines: list[Line]) -> list[Line]:
        for index, (timestamp, _, _) in enumerate(lines):
            if not self._duplicates_to_skip or not self._last_timestamp or timestamp > self._last_timestamp:
                self._duplicates_to_skip = 0
                return lines[index:]
            if timestamp == self._last_timestamp:
                self._duplicates_to_skip -= 1
        return []

    def _record_position(self, lines: list[Line]) -> None:
        last = lines[-1][0]
        count = 1
        while count < len(lines) and lines[-count - 1][0] == last:
            count += 1
        if count == len(lines) and last == self._last_timestamp:
            count += self._lines_at_timestamp

        self._first_timestamp = self._first_timestamp or lines[0][0]
        self._last_timestamp = last
        self._lines_at_timestamp = count
