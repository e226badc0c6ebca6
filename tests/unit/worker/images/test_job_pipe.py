"""Tests the pipe between the daemon and a child process. The test plays the child."""

import asyncio
import random

import pytest

from worker.images.job_pipe import JobPipe

DATA = random.Random(0).randbytes(3 << 20)  # more than a pipe holds


async def test_writer_waits_for_a_stalled_reader_and_then_delivers_everything() -> None:
    parts = [b"head", b"", DATA[:1_000_001], b"x", DATA]
    with JobPipe(to_child=True) as pipe:
        writing = asyncio.create_task(pipe.write(parts))
        await asyncio.sleep(0)
        assert not writing.done()

        writing.add_done_callback(lambda _: pipe.close())
        assert await asyncio.to_thread(pipe.child_end.readall) == b"".join(parts)
        await writing


async def test_waiting_writer_fails_when_the_child_exits() -> None:
    with JobPipe(to_child=True) as pipe:
        writing = asyncio.create_task(pipe.write([DATA]))
        await asyncio.sleep(0)
        pipe.child_end.close()
        with pytest.raises(BrokenPipeError):
            await writing


async def test_canceled_writer_leaves_no_callback_in_the_event_loop() -> None:
    with JobPipe(to_child=True) as pipe:
        writing = asyncio.create_task(pipe.write([DATA]))
        await asyncio.sleep(0)
        writing.cancel()
        await asyncio.wait([writing])
        assert not asyncio.get_running_loop().remove_writer(pipe._end)


async def test_bytes_that_arrive_with_a_line_are_read_next() -> None:
    with JobPipe(to_child=False) as pipe:
        pipe.child_end.write(b"line\nabc")
        assert await pipe.read_line(100) == b"line\n"
        assert await pipe.read(1) == b"a"

        reading = asyncio.create_task(pipe.read_exactly(4))
        await asyncio.sleep(0)
        pipe.child_end.write(b"def")
        assert await reading == b"bcde"

        pipe.child_end.close()
        assert await pipe.read_exactly(4) == b"f"
        assert await pipe.read(1) == b""


async def test_line_is_cut_at_the_limit() -> None:
    with JobPipe(to_child=False) as pipe:
        pipe.child_end.write(b"long line\n")
        assert await pipe.read_line(4) == b"long"
