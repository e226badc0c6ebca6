"""Tests seeking in logs by timestamp, and fairness among concurrent readers."""

import asyncio
import os
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from worker.runtime import cri, logs
from worker.runtime.cri import find_log_offset_since
from worker.runtime.inotify import Inotify
from worker.runtime.logs import ContainerLog, LogReadScheduler

START_TIME = datetime(2026, 1, 31, 12, tzinfo=UTC)
LINE_COUNT = 4000  # one per second, 100 bytes each


def record(second: int) -> bytes:
    time = (START_TIME + timedelta(seconds=second)).strftime("%Y-%m-%dT%H:%M:%S.000000000+00:00")
    return f"{time} stdout F {second:053}\n".encode()


def nanos(second: int) -> int:
    return int((START_TIME + timedelta(seconds=second)).timestamp()) * 10**9


@pytest.fixture
def path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return a log of two files that are large relative to the read size."""
    for module, name, size in (
        (cri, "MAX_LINE_SIZE", 5000),
        (cri, "_BISECT_THRESHOLD", 3000),
        (logs, "_READ_BUDGET", 40_000),
    ):
        monkeypatch.setattr(module, name, size)
    log_path = tmp_path / "ctr.log"
    Path(f"{log_path}.1").write_bytes(b"".join(map(record, range(1000))))
    log_path.write_bytes(b"".join(map(record, range(1000, LINE_COUNT))))
    return log_path


@pytest.mark.parametrize("second", [1000, 1001, 2500, LINE_COUNT - 1, LINE_COUNT + 5])
def test_seek_lands_shortly_before_the_requested_timestamp(path: Path, second: int) -> None:
    descriptor = os.open(path, os.O_RDONLY)
    start = find_log_offset_since(descriptor, nanos(second))
    offset = (second - 1000) * len(record(0))
    assert start % len(record(0)) == 0
    assert start <= offset <= start + 15_000
    os.close(descriptor)


@pytest.mark.parametrize("second", [0, 999, 1000, 3000, LINE_COUNT])
async def test_since_returns_lines_from_the_timestamp_onward(path: Path, second: int) -> None:
    log = ContainerLog(path, Inotify(), LogReadScheduler())
    timestamps = [line.nanos async for batch in log.read_batches(since=nanos(second)) for line in batch]
    assert timestamps == [nanos(line_second) for line_second in range(second, LINE_COUNT)]


async def test_concurrent_readers_do_not_starve_the_event_loop(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each iteration of the event loop performs at most one read."""
    read, reads, max_reads = logs._OpenLogFiles.read, [0], [0]

    def counting_read(files: logs._OpenLogFiles, size: int) -> bytes:
        reads[0] += 1
        return read(files, size)

    async def others() -> None:
        while True:
            before = reads[0]
            await asyncio.sleep(0)
            max_reads[0] = max(max_reads[0], reads[0] - before)

    async def follow(scheduler: LogReadScheduler) -> int:
        log = ContainerLog(path, Inotify(), scheduler)
        return sum([len(batch) async for batch in log.read_batches(since=nanos(LINE_COUNT - 500))])

    monkeypatch.setattr(logs._OpenLogFiles, "read", counting_read)
    scheduler, monitor = LogReadScheduler(), asyncio.ensure_future(others())
    assert await asyncio.gather(*(follow(scheduler) for _ in range(5))) == [500] * 5
    monitor.cancel()
    assert reads[0] > 20
    assert max_reads[0] == 1
