"""Tests the logs of real containers: following, tailing, rotation and time filters."""

import asyncio
import os
from collections.abc import AsyncIterator
from datetime import UTC, datetime, timedelta

import pytest

from tests.harness.bundles import RuntimeHarness, runtime_harness
from tests.harness.wait import until
from worker.runtime.base import ExitStatus
from worker.runtime.conmon import ConmonRuntime
from worker.runtime.layout import BundleLayout
from worker.runtime.log_handoff import LogHandoff
from worker.runtime.process import wait_for_exit

SLOW_OUTPUT_SCRIPT = 'i=0; while [ $i -lt {count} ]; do i=$((i+1)); echo "line $i"; sleep {pause}; done'


@pytest.fixture
async def shop() -> AsyncIterator[RuntimeHarness]:
    async with runtime_harness() as made:
        yield made


def numbered_lines(first: int, last: int) -> list[bytes]:
    return [b"line %d\n" % number for number in range(first, last + 1)]


async def test_following_ends_with_the_container(shop: RuntimeHarness) -> None:
    await shop.run("c", "sh", "-c", SLOW_OUTPUT_SCRIPT.format(count=20, pause=0.02) + "; echo -n unfinished")
    async with asyncio.timeout(20):
        assert await shop.lines("c", follow=True) == [*numbered_lines(1, 20), b"unfinished"]


async def test_following_shows_a_line_when_it_is_written(shop: RuntimeHarness) -> None:
    await shop.create("c", "sh", "-c", "echo one; read x; echo two; read x", stdin=True)
    streams = await shop.runtime.attach("c")
    await shop.runtime.start("c")
    lines = shop.runtime.log("c", shop.log("c")).read(follow=True)
    async with asyncio.timeout(20):
        assert (await anext(lines)).data == b"one\n"
        await streams.write(b"\n")
        assert (await anext(lines)).data == b"two\n"
        await streams.write(b"\n")
        with pytest.raises(StopAsyncIteration):
            await anext(lines)
    streams.close()


async def test_following_continues_after_log_is_truncated(shop: RuntimeHarness) -> None:
    """This is what logrotate's copytruncate does."""
    await shop.create("c", "sh", "-c", "seq 1 20; read x; echo one; read x", stdin=True)
    streams = await shop.runtime.attach("c")
    await shop.runtime.start("c")
    lines = shop.runtime.log("c", shop.log("c")).read(follow=True)
    async with asyncio.timeout(20):
        while (await anext(lines)).data != b"20\n":
            pass
        os.truncate(shop.log("c"), 0)
        await streams.write(b"\n")
        assert (await anext(lines)).data == b"one\n"
        await streams.write(b"\n")
        assert [line async for line in lines] == []
    streams.close()


async def test_following_a_stopped_container_returns_immediately(shop: RuntimeHarness) -> None:
    await shop.run("c", "echo", "x")
    await shop.runtime.wait("c")
    async with asyncio.timeout(30):
        assert await shop.lines("c", follow=True) == [b"x\n"]
        assert await shop.lines("unknown", follow=True) == []


async def test_tails(shop: RuntimeHarness) -> None:
    await shop.run("c", "awk", 'BEGIN { for (i = 1; i <= 1000; i++) print "line " i }')
    await shop.runtime.wait("c")
    assert await shop.lines("c", tail=3) == numbered_lines(998, 1000)
    assert await shop.lines("c", tail=0) == []
    assert len(await shop.lines("c", tail=5000)) == 1000


async def test_since_and_until(shop: RuntimeHarness) -> None:
    await shop.run("c", "sh", "-c", SLOW_OUTPUT_SCRIPT.format(count=10, pause=0.02))
    await shop.runtime.wait("c")
    lines = [line async for line in shop.runtime.log("c", shop.log("c")).read()]
    middle = lines[4].time
    assert await shop.lines("c", since=middle) == numbered_lines(5, 10)
    assert len(await shop.lines("c", until=middle)) in (4, 5)  # the timestamp is truncated to microseconds
    assert await shop.lines("c", since=datetime.now(UTC)) == []


async def test_following_stops_at_the_until_time(shop: RuntimeHarness) -> None:
    await shop.run("c", "sh", "-c", "echo x; sleep 1000")
    async with asyncio.timeout(10):
        assert await shop.lines("c", follow=True, until=datetime.now(UTC) + timedelta(seconds=0.3)) == [b"x\n"]


@pytest.mark.parametrize("leases", [True, False])
async def test_rotation_keeps_the_newest_files(
    shop: RuntimeHarness, leases: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The case without leases covers containers created by an earlier release and file systems without file leases."""
    if not leases:
        monkeypatch.setattr(LogHandoff, "prepare", lambda _: False)
    await shop.run(
        "c", "sh", "-c", SLOW_OUTPUT_SCRIPT.format(count=120, pause=0.01), log_max_size=1000, log_max_files=3
    )
    async with asyncio.timeout(30):
        assert await shop.lines("c", follow=True) == numbered_lines(1, 120)
    assert [path.name for path in sorted(shop.bundle("c").glob("log.[1-9]"))] == ["log.1", "log.2"]
    kept = await shop.lines("c")
    assert kept == numbered_lines(121 - len(kept), 120)
    assert 20 < len(kept) < 120
    assert await shop.lines("c", tail=25) == numbered_lines(96, 120)


async def test_rotated_files_are_compressed_and_still_readable(shop: RuntimeHarness) -> None:
    options = {"log_max_size": 1000, "log_max_files": 4, "log_compress": True}
    await shop.run("c", "sh", "-c", SLOW_OUTPUT_SCRIPT.format(count=120, pause=0.01), **options)
    async with asyncio.timeout(30):
        assert await shop.lines("c", follow=True) == numbered_lines(1, 120)
    rotated = [shop.bundle("c") / f"log.{number}" for number in (1, 2, 3)]
    await asyncio.to_thread(
        until, lambda: all(file.read_bytes()[:2] == b"\x1f\x8b" for file in rotated), "all rotated files are compressed"
    )
    kept = await shop.lines("c")
    assert kept == numbered_lines(121 - len(kept), 120)
    assert 50 < len(kept) < 120
    assert await shop.lines("c", tail=45) == numbered_lines(76, 120)


async def test_monitor_limits_the_size_of_a_single_log_file(shop: RuntimeHarness) -> None:
    await shop.run("c", "seq", "1", "100000", log_max_size=10_000)
    await shop.runtime.wait("c")
    assert sum(path.stat().st_size for path in shop.bundle("c").glob("log*")) <= 10_000
    assert (await shop.lines("c"))[-1] == b"100000\n"


async def test_log_flood_keeps_the_newest_files(shop: RuntimeHarness) -> None:
    await shop.run("c", "seq", "1", "300000", log_max_size=50_000, log_max_files=3)
    await shop.runtime.wait("c")
    sizes = [path.stat().st_size for path in shop.bundle("c").glob("log*")]
    assert 2 * 49_000 < sum(sizes) <= 3 * 50_000
    kept = await shop.lines("c")
    assert kept == [b"%d\n" % number for number in range(300_001 - len(kept), 300_001)]


async def test_a_flood_without_a_daemon_stays_bounded(shop: RuntimeHarness) -> None:
    await shop.run("c", "sh", "-c", "echo first; read x; seq 1 9999", stdin=True, log_max_size=50_000, log_max_files=3)
    streams = await shop.runtime.attach("c")
    monitor = BundleLayout("c", shop.bundle("c")).monitor_pid()
    await shop.runtime.close()
    await streams.write(b"\n")
    assert monitor is not None
    await wait_for_exit(monitor)
    streams.close()
    await shop.runtime.start_up()
    assert isinstance(await shop.runtime.recover("c", shop.bundle("c")), ExitStatus)
    assert sum(path.stat().st_size for path in shop.bundle("c").glob("log*")) <= 2 * 50_000
    first, *others = await shop.lines("c")
    assert first == b"first\n"
    assert others[-1] == b"9999\n"


async def test_rotation_continues_after_daemon_restart(shop: RuntimeHarness) -> None:
    await shop.run("c", "sh", "-c", "read x; seq 1 40; read x", stdin=True, log_max_size=1000, log_max_files=2)
    await shop.runtime.close()
    runtime = ConmonRuntime(shop.settings)
    await runtime.start_up()
    await runtime.recover("c", shop.bundle("c"))
    streams = await runtime.attach("c")
    await streams.write(b"\n")
    await asyncio.to_thread(until, (shop.bundle("c") / "log.1").exists, "the log is rotated")
    await streams.write(b"\n")
    await runtime.wait("c")
    streams.close()
    await runtime.close()
    await shop.runtime.start_up()
