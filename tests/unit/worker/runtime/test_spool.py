"""Tests the queue that buffers a container's output for a slow client."""

import asyncio
from pathlib import Path

import pytest

from worker.runtime.spool import OutputSpool, OutputSpoolOverflow


async def test_order_is_kept_through_memory_and_file(tmp_path: Path) -> None:
    spool = OutputSpool(tmp_path, max_memory=100)
    chunks = [(1 + number % 2, b"%03d" % number * 5) for number in range(200)]
    received = []
    for number, chunk in enumerate(chunks):
        spool.put(*chunk)
        if number % 3 == 0:
            received.append(await spool.get())
    spool.write_eof()
    while (chunk := await spool.get()) is not None:
        received.append(chunk)
    assert received == chunks
    spool.close()
    assert list(tmp_path.iterdir()) == []


async def test_spill_file_is_reused_after_it_is_drained(tmp_path: Path) -> None:
    spool = OutputSpool(tmp_path, max_memory=10, max_backlog=1000)
    for _ in range(50):
        for _ in range(10):
            spool.put(1, b"x" * 10)
        assert [await spool.get() for _ in range(10)] == [(1, b"x" * 10)] * 10
    spool.close()


async def test_put_raises_overflow_past_the_limit(tmp_path: Path) -> None:
    spool = OutputSpool(tmp_path, max_memory=10, max_backlog=1000)
    spool.put(1, b"x" * 500)
    with pytest.raises(OutputSpoolOverflow):
        spool.put(1, b"x" * 501)
    spool.close()


async def test_get_waits_for_new_data(tmp_path: Path) -> None:
    spool = OutputSpool(tmp_path)
    async with asyncio.TaskGroup() as group:
        reader = group.create_task(spool.get())
        await asyncio.sleep(0)
        assert not reader.done()
        spool.put(2, b"late")
    assert reader.result() == (2, b"late")
