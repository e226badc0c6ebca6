"""Sends one container's lines to a log server at least once.

Syslog and GELF have no acknowledgments, so a server that stops loses the lines that it has received but not yet processed. The sender
therefore keeps its latest lines. If the connection breaks and the server is then unreachable, it sends them again. A server that
accepts a new connection immediately has only closed an idle or faulty one, and gets no duplicates.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from typing import Any, Protocol

import msgspec

from common.aio.backoff import Backoff
from worker.runtime.base import LogLine
from worker.runtime.logdrivers.base import ForwardingLogDriver

RESEND_WINDOW = 15.0  # seconds; longer than a container may take to stop by default, during which it does not read
MAX_RESEND_SIZE = 1 << 20  # bytes; more than the buffers of a UNIX socket
RECONNECT_BACKOFF = 0.05, 30.0  # seconds: initial, maximum
STALL_TIMEOUT = 120.0  # seconds after which a server that does not read is reported
_LINE_OVERHEAD = 100  # bytes of memory
_MIN_OUTAGE = 0.5  # seconds; a shorter failure may only mean that the server has closed an idle connection


class LogCursor(msgspec.Struct, frozen=True):
    """Marks the last line sent: its timestamp, and how many lines with that timestamp were sent."""

    nanos: int = 0
    count: int = 0

    def skip_sent(self, lines: Sequence[LogLine]) -> Sequence[LogLine]:
        """Drop the lines already sent. `lines` must start with the first line at or after the cursor's timestamp."""
        skipped = 0
        while skipped < min(self.count, len(lines)) and lines[skipped].nanos == self.nanos:
            skipped += 1
        return lines[skipped:]

    def advance(self, lines: Sequence[LogLine]) -> LogCursor:
        last = lines[-1].nanos
        return LogCursor(last, sum(line.nanos == last for line in lines) + (self.count if last == self.nanos else 0))


class LogSource(Protocol):
    """Represents the container whose lines are sent."""

    def is_running(self) -> bool: ...

    def is_abandoned(self) -> bool:
        """Return whether the unsent lines should be dropped."""

    def save_cursor(self, cursor: LogCursor) -> None:
        """Record where sending must resume after a restart."""

    def report_outage(self, error: OSError | None) -> None:
        """Record why the server is unreachable, or with None, that it is reachable."""


@dataclass
class _Batch:
    start: LogCursor
    lines: Sequence[LogLine]
    size: int
    sent_at: float = 0.0


class LogSender:
    """Call `send_all`, then `settle`, and finally `close`."""

    def __init__(self, driver: ForwardingLogDriver, source: LogSource) -> None:
        self._driver = driver
        self._source = source
        self._is_open = False
        self._failing_since: float | None = None
        self._unsent: deque[_Batch] = deque()
        self._recent: deque[_Batch] = deque()  # sent, but possibly not yet processed
        self._recent_size = 0

    async def send_all(self, batches: AsyncIterator[Sequence[LogLine]], cursor: LogCursor) -> None:
        """Send the batches, which follow `cursor` and are not empty, until they end or the source is abandoned."""

        async def read() -> Sequence[LogLine]:
            return await anext(batches, None) or ()

        reading = asyncio.create_task(read())  # opens the log, which then outlives a removal of the container
        try:
            await self._connect_while_running()
            while lines := await reading:
                self._unsent.append(_Batch(cursor, lines, sum(len(line.data) + _LINE_OVERHEAD for line in lines)))
                if not await self._deliver():
                    return
                cursor = cursor.advance(lines)
                reading = asyncio.create_task(read())
                await self.settle(until=reading)
        finally:
            reading.cancel()
            await asyncio.wait([reading])

    async def settle(self, until: asyncio.Future[Sequence[LogLine]] | None = None) -> None:
        """Watch the connection until the recent lines count as processed, or `until` is done. Resend them if the server stops."""
        backoff = Backoff(*RECONNECT_BACKOFF)
        while self._recent and await self._wait_for_disconnect(until):
            self._forget_processed_lines()
            self.close()
            await asyncio.sleep(backoff.next_delay())
            if self._recent and not await self._deliver():
                return
        self._forget_processed_lines()

    def close(self) -> None:
        self._is_open = False
        self._driver.close()

    async def _connect_while_running(self) -> None:
        """Connect before the first line, so that an outage is also reported for a container that prints nothing."""
        backoff = Backoff(*RECONNECT_BACKOFF)
        while self._source.is_running():
            if await self._try_deliver():
                return
            await asyncio.sleep(backoff.next_delay())

    async def _wait_for_disconnect(self, until: asyncio.Future[Sequence[LogLine]] | None) -> bool:
        disconnected = self._driver.watch_unacknowledged_stream()
        if disconnected is None:
            return False
        remaining = self._recent[-1].sent_at + RESEND_WINDOW - time.monotonic()
        awaited: list[asyncio.Future[Any]] = [disconnected] if until is None else [disconnected, until]
        await asyncio.wait(awaited, timeout=remaining, return_when=asyncio.FIRST_COMPLETED)
        return disconnected.done()

    async def _deliver(self) -> bool:
        """Connect and send the unsent lines, with exponential backoff. Return False if the source was abandoned first."""
        backoff = Backoff(*RECONNECT_BACKOFF)
        while not await self._try_deliver():
            if self._source.is_abandoned():
                return False
            await asyncio.sleep(backoff.next_delay())
        return True

    async def _try_deliver(self) -> bool:
        try:
            await self._open()
            while self._unsent:
                await self._send(self._unsent[0].lines)
                self._record_sent(self._unsent.popleft())
        except OSError as error:
            self.close()
            self._record_failure(error)
            return False

        self._failing_since = None
        self._source.report_outage(None)
        return True

    async def _open(self) -> None:
        if self._is_open:
            return
        try:
            await self._driver.open()
        except OSError:
            self._requeue_recent_lines()
            raise
        self._is_open = True

    async def _send(self, lines: Sequence[LogLine]) -> None:
        """Wait for a server that has paused reading, unless the source is abandoned. Raises OSError."""
        sending = asyncio.create_task(self._driver.send(lines))
        try:
            await asyncio.wait([sending], timeout=STALL_TIMEOUT)
            while not sending.done():
                error = TimeoutError("the server has stopped reading")
                if self._source.is_abandoned():
                    raise error
                self._source.report_outage(error)
                await asyncio.wait([sending], timeout=STALL_TIMEOUT)
            await sending
        finally:
            sending.cancel()

    def _record_sent(self, batch: _Batch) -> None:
        self._source.save_cursor(batch.start.advance(batch.lines))
        if self._driver.watch_unacknowledged_stream() is not None:
            batch.sent_at = time.monotonic()
            self._recent.append(batch)
            self._recent_size += batch.size
            self._forget_processed_lines()

    def _forget_processed_lines(self) -> None:
        while self._recent:
            oldest = self._recent[0]
            is_displaced = self._recent_size - oldest.size >= MAX_RESEND_SIZE
            if not is_displaced and time.monotonic() < oldest.sent_at + RESEND_WINDOW:
                return
            self._recent_size -= self._recent.popleft().size

    def _requeue_recent_lines(self) -> None:
        if self._recent:
            self._source.save_cursor(self._recent[0].start)
            self._unsent.extendleft(reversed(self._recent))
            self._recent.clear()
            self._recent_size = 0

    def _record_failure(self, error: OSError) -> None:
        if self._failing_since is None:
            self._failing_since = time.monotonic()
        elif time.monotonic() - self._failing_since >= _MIN_OUTAGE:
            self._source.report_outage(error)
