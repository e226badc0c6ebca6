"""Tests log queues and files when the destination is unavailable, slow or full."""

import asyncio
import errno
import os
from collections.abc import Sequence
from pathlib import Path

import pytest

from worker.runtime.base import LogLine
from worker.runtime.logdrivers import queue
from worker.runtime.logdrivers.file import FileLogDriver
from worker.runtime.logdrivers.queue import LogQueue


class FakeLogSink:
    """Fakes a log destination that can be opened only while `up` is set."""

    def __init__(self) -> None:
        self.up = asyncio.Event()
        self.received: list[bytes] = []
        self.open_attempted = asyncio.Event()
        self.lines_received = asyncio.Event()

    async def open(self) -> None:
        self.open_attempted.set()
        if not self.up.is_set():
            raise OSError(errno.ENOSPC, "No space left on device")

    async def send(self, lines: Sequence[LogLine]) -> None:
        await asyncio.sleep(0)
        self.received += [line.data for line in lines]
        self.lines_received.set()

    def close(self) -> None:
        pass


async def wait_for_lines(log: FakeLogSink, count: int) -> None:
    async with asyncio.timeout(30):
        while len(log.received) < count:
            log.lines_received.clear()
            await log.lines_received.wait()


@pytest.fixture(autouse=True)
def short_retry_delay(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(queue, "RETRY_DELAY", 0.001)


async def test_lines_are_buffered_during_outage_and_oldest_are_dropped(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(queue, "MAX_QUEUED_LINES", 3)
    log = FakeLogSink()
    lines = LogQueue("log", log)
    runner = asyncio.create_task(lines.run())
    for number in range(5):
        lines.put(b"%d\n" % number)
    await log.open_attempted.wait()
    lines.put(b"5\n")
    log.up.set()
    await wait_for_lines(log, 4)
    assert log.received == [b'{"lost":3}\n', b"3\n", b"4\n", b"5\n"]
    lines.put(b"6\n")
    await wait_for_lines(log, 5)
    assert log.received[4:] == [b"6\n"]
    runner.cancel()


async def test_in_flight_lines_are_not_lost_on_overflow(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(queue, "MAX_QUEUED_LINES", 2)
    log = FakeLogSink()
    log.up.set()
    lines = LogQueue("log", log)
    runner = asyncio.create_task(lines.run())
    lines.put(b"0\n")
    lines.put(b"1\n")
    await log.open_attempted.wait()
    lines.put(b"2\n")  # evicts the first line, which is in flight
    await wait_for_lines(log, 3)
    assert log.received == [b"0\n", b"1\n", b"2\n"]
    runner.cancel()


async def test_shutdown_flushes_remaining_lines() -> None:
    log = FakeLogSink()
    log.up.set()
    lines = LogQueue("log", log)
    runner = asyncio.create_task(lines.run())
    await asyncio.sleep(0)
    lines.put(b"0\n")
    runner.cancel()
    with pytest.raises(asyncio.CancelledError):
        await runner
    assert log.received == [b"0\n"]


async def test_shutdown_does_not_duplicate_lines(monkeypatch: pytest.MonkeyPatch) -> None:
    log = FakeLogSink()
    log.up.set()
    resume = asyncio.Event()
    send = log.send

    async def slow(lines: Sequence[LogLine]) -> None:
        await send(lines)
        await resume.wait()

    monkeypatch.setattr(log, "send", slow)
    lines = LogQueue("log", log)
    runner = asyncio.create_task(lines.run())
    lines.put(b"0\n")
    await wait_for_lines(log, 1)
    lines.put(b"1\n")
    runner.cancel()
    await asyncio.sleep(0)
    resume.set()
    with pytest.raises(asyncio.CancelledError):
        await runner
    assert log.received == [b"0\n", b"1\n"]


def make_log_line(text: bytes) -> LogLine:
    return LogLine(0, 1, text)


async def test_log_file_survives_external_rename_and_truncation(tmp_path: Path) -> None:
    path = tmp_path / "logs" / "audit.log"
    log = FileLogDriver(path)
    await log.open()
    await log.send([make_log_line(b"0\n")])
    path.rename(tmp_path / "old")
    await log.send([make_log_line(b"1\n")])
    assert ((tmp_path / "old").read_bytes(), path.read_bytes()) == (b"0\n", b"1\n")
    os.truncate(path, 0)
    await log.send([make_log_line(b"2\n")])
    assert path.read_bytes() == b"2\n"
    log.close()


async def test_size_limited_file_rotates_and_keeps_one_backup(tmp_path: Path) -> None:
    path = tmp_path / "web.log"
    log = FileLogDriver(path, 4)
    await log.open()
    for text in (b"0\n", b"1\n", b"2\n", b"3456\n", b"7\n"):
        await log.send([make_log_line(text)])
    assert {file.name: file.read_bytes() for file in tmp_path.iterdir()} == {"web.log": b"7\n", "web.log.1": b"3456\n"}
    log.close()


async def test_full_disk_leaves_no_partial_line(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write = os.write

    def full(file: int, data: bytes) -> int:
        if len(data) < 5:
            raise OSError(errno.ENOSPC, "No space left on device")
        return write(file, data[:5])

    log = FileLogDriver(tmp_path / "audit.log")
    await log.open()
    await log.send([make_log_line(b"0\n")])
    monkeypatch.setattr(os, "write", full)
    with pytest.raises(OSError, match="No space"):
        await log.send([make_log_line(b"0123456\n")])
    monkeypatch.undo()
    await log.send([make_log_line(b"0123456\n")])
    assert (tmp_path / "audit.log").read_bytes() == b"0\n0123456\n"
    log.close()
