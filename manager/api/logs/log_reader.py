"""Reads a task's log. If the connection is lost, reading resumes once the task's node has reconnected to a manager."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncGenerator, Callable, Iterable, Iterator
from contextlib import aclosing
from datetime import datetime

from msgspec.structs import replace

from common.errors import ShoalError, Unavailable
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
        self._last_timestamp: datetime | None = None
        self._lines_at_timestamp = 0  # lines received with _last_timestamp
        self._duplicates_to_skip = 0  # how many of them the new stream will repeat

    async def lines(self) -> AsyncGenerator[Line, None]:
        """Yield the log's lines. Raises ShoalError on failure, after yielding the lines received so far."""
        lost: tuple[float, str] | None = None  # time and cause of the disconnect
        while True:
            try:
                async with aclosing(self._open_stream(self._resume_request())) as chunks:
                    async for chunk in chunks:
                        for line in self._skip_duplicates(chunk.lines):
                            yield line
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
        return (
            self._options
            if self._last_timestamp is None
            else replace(self._options, since=self._last_timestamp, tail=-1)
        )

    def _skip_duplicates(self, lines: Iterable[Line]) -> Iterator[Line]:
        for line in lines:
            if self._duplicates_to_skip and line[0] == self._last_timestamp:
                self._duplicates_to_skip -= 1
                continue
            self._duplicates_to_skip = 0
            self._lines_at_timestamp = self._lines_at_timestamp + 1 if line[0] == self._last_timestamp else 1
            self._last_timestamp = line[0]
            yield line
