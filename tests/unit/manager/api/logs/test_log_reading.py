"""A log stream that resumes on a new connection neither loses nor duplicates lines."""

from collections.abc import AsyncGenerator
from datetime import UTC, datetime, timedelta

import pytest

from common.errors import ShoalError, Unavailable
from common.protocol.log_context import LogContext
from common.protocol.wire import LogChunk, LogRequest
from manager.api.logs import log_reader
from manager.api.logs.log_reader import Line, TaskLogReader
from worker.runtime.base import LogLine
from worker.runtime.log_context import ContextWindow

START = datetime(2026, 1, 1, tzinfo=UTC)
LOG = [(START + timedelta(seconds=number // 2), 1, b"%d\n" % number) for number in range(9)]  # two lines per timestamp
LOST = LogChunk(id="", end=True, error="the connection was lost", lost=True)
END = LogChunk(id="", end=True)


class FlakyWorker:
    """Sends the log in chunks. Connection n drops after `breaks[n]` lines, or fails to open if that is negative."""

    def __init__(self, *breaks: int, chunk_lines: int = 1) -> None:
        self._chunk_lines = chunk_lines
        self._breaks = [*breaks]
        self.requests: list[LogRequest] = []

    async def log(self, request: LogRequest) -> AsyncGenerator[LogChunk, None]:
        self.requests.append(request)
        remaining = self._breaks.pop(0) if self._breaks else len(LOG)
        if remaining < 0:
            raise Unavailable("the node is not connected to any manager")
        lines = [line for line in LOG if request.since is None or line[0] >= request.since]
        for start in range(0, min(remaining, len(lines)), self._chunk_lines):
            yield LogChunk(id="", lines=lines[:remaining][start : start + self._chunk_lines])
        yield END if remaining >= len(lines) else LOST


@pytest.fixture(autouse=True)
def no_retry_delay(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log_reader, "RETRY_DELAY", 0.0)


async def read_all_lines(worker: FlakyWorker, *, follow: bool = False) -> list[Line]:
    request = LogRequest(id="", task_id="t", tail=100, follow=follow)
    return [line async for batch in TaskLogReader(worker.log, request).batches() for line in batch]


@pytest.mark.parametrize("breaks", [(), (0,), (3,), (4, 1, 2, 0, 3), (5, -1, -1, 2)])
@pytest.mark.parametrize("chunk_lines", [1, 2, 3, 9])
async def test_every_line_is_delivered_exactly_once(breaks: tuple[int, ...], chunk_lines: int) -> None:
    worker = FlakyWorker(*breaks, chunk_lines=chunk_lines)
    assert await read_all_lines(worker) == LOG
    assert [request.tail for request in worker.requests if request.since] == [-1] * sum(
        r.since is not None for r in worker.requests
    )


async def test_initially_unreachable_node_fails_immediately() -> None:
    with pytest.raises(Unavailable, match="not connected to any manager"):
        await read_all_lines(FlakyWorker(-1))


async def test_follow_mode_waits_for_unreachable_node() -> None:
    assert await read_all_lines(FlakyWorker(-1, -1), follow=True) == LOG


async def test_reconnecting_times_out(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log_reader, "RECONNECT_TIMEOUT", 0.0)
    with pytest.raises(Unavailable, match="the connection was lost"):
        await read_all_lines(FlakyWorker(2, -1))


async def test_unreadable_log_raises_the_worker_error() -> None:
    async def log(request: LogRequest) -> AsyncGenerator[LogChunk, None]:
        yield LogChunk(id="", end=True, error="the driver none keeps no log")

    with pytest.raises(ShoalError, match="keeps no log"):
        await anext(TaskLogReader(log, LogRequest(id="", task_id="t")).batches())


@pytest.mark.parametrize("received", range(1, 7))
async def test_context_of_a_match_continues_after_a_disconnect(received: int) -> None:
    context = LogContext(before=1, after=4)
    log = [LogLine(number // 2 * 1000, 1, b"%d\n" % number) for number in range(12)]
    limits = [received, None]

    async def search(request: LogRequest) -> AsyncGenerator[LogChunk, None]:
        lines = [line for line in log if request.since is None or line.time >= request.since]
        found = ContextWindow(request.context).select(lines, [log[3]])
        limit = limits.pop(0)
        yield LogChunk(id="", lines=[(line.time, line.stream, line.data) for line in found[:limit]])
        yield LOST if limit else END

    reader = TaskLogReader(search, LogRequest(id="", task_id="t", pattern="3", context=context))
    assert [int(text) async for batch in reader.batches() for *_, text in batch] == [2, 3, 4, 5, 6, 7]
