"""Tests the logs of real containers: following, tailing, rotation and time filters."""

import asyncio
import os
import time
from collections.abc import AsyncIterator
from contextlib import aclosing

import pytest

from tests.harness.bundles import RuntimeHarness, runtime_harness
from tests.harness.wait import until
from worker.runtime.base import ExitStatus
from worker.runtime.conmon import ConmonRuntime
from worker.runtime.layout import OciBundleLayout
from worker.runtime.log_handoff import LogRotationHandoff
from worker.runtime.process import wait_for_exit

SLOW_OUTPUT_SCRIPT = 'i=0; while [ $i -lt {count} ]; do i=$((i+1)); echo "line $i"; sleep {pause}; done'


@pytest.fixture
async def harness() -> AsyncIterator[RuntimeHarness]:
    async with runtime_harness() as runtime:
        yield runtime


def numbered_lines(first: int, last: int) -> list[bytes]:
    return [b"line %d\n" % number for number in range(first, last + 1)]


async def test_following_ends_with_the_container(harness: RuntimeHarness) -> None:
    await harness.run("c", "sh", "-c", SLOW_OUTPUT_SCRIPT.format(count=20, pause=0.02) + "; echo -n unfinished")
    async with asyncio.timeout(20):
        assert await harness.lines("c", follow=True) == [*numbered_lines(1, 20), b"unfinished"]


async def test_following_shows_a_line_when_it_is_written(harness: RuntimeHarness) -> None:
    await harness.create("c", "sh", "-c", "echo one; read x; echo two; read x", stdin=True)
    streams = await harness.runtime.attach("c")
    await harness.runtime.start("c")
    lines = harness.read_log("c", follow=True)
    async with asyncio.timeout(20):
        assert (await anext(lines)).data == b"one\n"
        await streams.write(b"\n")
        assert (await anext(lines)).data == b"two\n"
        await streams.write(b"\n")
        with pytest.raises(StopAsyncIteration):
            await anext(lines)
    streams.close()


async def test_following_continues_after_log_is_truncated(harness: RuntimeHarness) -> None:
    """This is what logrotate's copytruncate does."""
    await harness.create("c", "sh", "-c", "seq 1 20; read x; echo one; read x", stdin=True)
    streams = await harness.runtime.attach("c")
    await harness.runtime.start("c")
    lines = harness.read_log("c", follow=True)
    async with asyncio.timeout(20):
        while (await anext(lines)).data != b"20\n":
            pass
        os.truncate(harness.log("c"), 0)
        await streams.write(b"\n")
        assert (await anext(lines)).data == b"one\n"
        await streams.write(b"\n")
        assert [line async for line in lines] == []
    streams.close()


async def test_following_a_stopped_container_returns_immediately(harness: RuntimeHarness) -> None:
    await harness.run("c", "echo", "x")
    await harness.runtime.wait("c")
    async with asyncio.timeout(30):
        assert await harness.lines("c", follow=True) == [b"x\n"]
        assert await harness.lines("unknown", follow=True) == []


async def test_tails(harness: RuntimeHarness) -> None:
    await harness.run("c", "awk", 'BEGIN { for (i = 1; i <= 1000; i++) print "line " i }')
    await harness.runtime.wait("c")
    assert await harness.lines("c", tail=3) == numbered_lines(998, 1000)
    assert await harness.lines("c", tail=0) == []
    assert len(await harness.lines("c", tail=5000)) == 1000


async def test_since_and_until(harness: RuntimeHarness) -> None:
    await harness.run("c", "sh", "-c", SLOW_OUTPUT_SCRIPT.format(count=10, pause=0.02))
    await harness.runtime.wait("c")
    lines = [line async for line in harness.read_log("c")]
    middle = lines[4].nanos
    assert await harness.lines("c", since=middle) == numbered_lines(5, 10)
    assert await harness.lines("c", until=middle) == numbered_lines(1, 5)
    assert await harness.lines("c", since=time.time_ns()) == []


async def test_following_stops_at_the_until_time(harness: RuntimeHarness) -> None:
    await harness.run("c", "sh", "-c", "echo x; sleep 1000")
    async with asyncio.timeout(20):
        async with aclosing(harness.read_log("c", follow=True)) as lines:
            await anext(lines)
        assert await harness.lines("c", follow=True, until=time.time_ns() + 300_000_000) == [b"x\n"]


@pytest.mark.parametrize("leases", [True, False])
async def test_rotation_keeps_the_newest_files(
    harness: RuntimeHarness, leases: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The case without leases covers containers created by an earlier release and file systems without file leases."""
    if not leases:
        monkeypatch.setattr(LogRotationHandoff, "try_create_links", lambda _: False)
    await harness.run(
        "c", "sh", "-c", SLOW_OUTPUT_SCRIPT.format(count=120, pause=0.01), log_max_size=1000, log_max_files=3
    )
    async with asyncio.timeout(30):
        assert await harness.lines("c", follow=True) == numbered_lines(1, 120)
    assert [path.name for path in sorted(harness.bundle("c").glob("log.[1-9]"))] == ["log.1", "log.2"]
    retained = await harness.lines("c")
    assert retained == numbered_lines(121 - len(retained), 120)
    assert 20 < len(retained) < 120
    assert await harness.lines("c", tail=25) == numbered_lines(96, 120)


async def test_rotated_files_are_compressed_and_still_readable(harness: RuntimeHarness) -> None:
    options = {"log_max_size": 1000, "log_max_files": 4, "log_compress": True}
    await harness.run("c", "sh", "-c", SLOW_OUTPUT_SCRIPT.format(count=120, pause=0.01), **options)
    async with asyncio.timeout(30):
        assert await harness.lines("c", follow=True) == numbered_lines(1, 120)
    rotated = [harness.bundle("c") / f"log.{number}" for number in (1, 2, 3)]
    await asyncio.to_thread(
        until, lambda: all(file.read_bytes()[:2] == b"\x1f\x8b" for file in rotated), "all rotated files are compressed"
    )
    retained = await harness.lines("c")
    assert retained == numbered_lines(121 - len(retained), 120)
    assert 50 < len(retained) < 120
    assert await harness.lines("c", tail=45) == numbered_lines(76, 120)


async def test_monitor_limits_the_size_of_a_single_log_file(harness: RuntimeHarness) -> None:
    await harness.run("c", "seq", "1", "100000", log_max_size=10_000)
    await harness.runtime.wait("c")
    assert sum(path.stat().st_size for path in harness.bundle("c").glob("log*")) <= 10_000
    assert (await harness.lines("c"))[-1] == b"100000\n"


async def test_log_flood_keeps_the_newest_files(harness: RuntimeHarness) -> None:
    await harness.run("c", "seq", "1", "300000", log_max_size=50_000, log_max_files=3)
    await harness.runtime.wait("c")
    sizes = [path.stat().st_size for path in harness.bundle("c").glob("log*")]
    assert 2 * 49_000 < sum(sizes) <= 3 * 50_000
    retained = await harness.lines("c")
    assert retained == [b"%d\n" % number for number in range(300_001 - len(retained), 300_001)]


async def test_a_flood_without_a_daemon_stays_bounded(harness: RuntimeHarness) -> None:
    await harness.run(
        "c", "sh", "-c", "echo first; read x; seq 1 9999", stdin=True, log_max_size=50_000, log_max_files=3
    )
    streams = await harness.runtime.attach("c")
    monitor = OciBundleLayout("c", harness.bundle("c")).monitor_pid()
    await harness.runtime.close()
    await streams.write(b"\n")
    assert monitor is not None
    await wait_for_exit(monitor)
    streams.close()
    await harness.runtime.start_up()
    assert isinstance(await harness.runtime.recover("c", harness.bundle("c")), ExitStatus)
    assert sum(path.stat().st_size for path in harness.bundle("c").glob("log*")) <= 2 * 50_000
    first, *others = await harness.lines("c")
    assert first == b"first\n"
    assert others[-1] == b"9999\n"


async def test_rotation_continues_after_daemon_restart(harness: RuntimeHarness) -> None:
    await harness.run("c", "sh", "-c", "read x; seq 1 40; read x", stdin=True, log_max_size=1000, log_max_files=2)
    await harness.runtime.close()
    runtime = ConmonRuntime(harness.settings)
    await runtime.start_up()
    await runtime.recover("c", harness.bundle("c"))
    streams = await runtime.attach("c")
    await streams.write(b"\n")
    await asyncio.to_thread(until, (harness.bundle("c") / "log.1").exists, "the log is rotated")
    await streams.write(b"\n")
    await runtime.wait("c")
    streams.close()
    await runtime.close()
    await harness.runtime.start_up()


async def test_following_marks_the_end_of_the_backlog_once(harness: RuntimeHarness) -> None:
    await harness.create("c", "sh", "-c", "echo one; read x; echo two", stdin=True)
    streams = await harness.runtime.attach("c")
    await harness.runtime.start("c")
    async with asyncio.timeout(20):
        async with aclosing(harness.read_log("c", follow=True)) as lines:
            await anext(lines)
        batches = harness.runtime.log("c", harness.log("c")).read_batches(follow=True)
        assert [line.data for line in await anext(batches)] == [b"one\n"]
        assert await anext(batches) == []
        await streams.write(b"\n")
        assert [[line.data for line in batch] async for batch in batches] == [[b"two\n"]]
    streams.close()
