"""A log stream that resumes on a new connection neither loses nor duplicates lines."""

from collections.abc import AsyncGenerator
from datetime import UTC, datetime, timedelta

import pytest

from common.errors import ShoalError, Unavailable
from common.protocol.wire import LogChunk, LogRequest
from manager.api.logs import log_reader
from manager.api.logs.log_reader import Line, TaskLogReader

START = datetime(2026, 1, 1, tzinfo=UTC)
LOG = [(START + timedelta(seconds=number // 2), 1, b"%d\n" % number) for number in range(9)]  # two lines per timestamp
LOST = LogChunk(id="", end=True, error="the connection was lost", lost=True)
END = LogChunk(id="", end=True)


class FlakyWorker:
    """Sends the log one line per chunk. Connection n drops after `breaks[n]` lines, or fails to open if that is negative."""

    def __init__(self, *breaks: int) -> None:
        self._breaks = [*breaks]
        self.requests: list[LogRequest] = []

    async def log(self, request: LogRequest) -> AsyncGenerator[LogChunk, None]:
        self.requests.append(request)
        remaining = self._breaks.pop(0) if self._breaks else len(LOG)
        if remaining < 0:
            raise Unavailable("the node is not connected to any manager")
        lines = [line for line in LOG if request.since is None or line[0] >= request.since]
        for line in lines[:remaining]:
            yield LogChunk(id="", lines=[line])
        yield END if remaining >= len(lines) else LOST


@pytest.fixture(autouse=True)
def no_retry_delay(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log_reader, "RETRY_DELAY", 0.0)


async def read_all_lines(worker: FlakyWorker, *, follow: bool = False) -> list[Line]:
    request = LogRequest(id="", task_id="t", tail=100, follow=follow)
    return [line async for line in TaskLogReader(worker.log, request).lines()]


@pytest.mark.parametrize("breaks", [(), (0,), (3,), (4, 1, 2, 0, 3), (5, -1, -1, 2)])
async def test_every_line_is_delivered_exactly_once(breaks: tuple[int, ...]) -> None:
    worker = FlakyWorker(*breaks)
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
        [line async for line in TaskLogReader(log, LogRequest(id="", task_id="t")).lines()]
