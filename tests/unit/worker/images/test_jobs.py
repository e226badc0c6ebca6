"""Tests how the daemon reads responses from child processes that handle files."""

import asyncio

import pytest

from worker.images.jobs import read_line


@pytest.mark.parametrize("size", [10, 1000, 1 << 20])
async def test_response_line_may_exceed_the_stream_buffer_limit(size: int) -> None:
    stream = asyncio.StreamReader(limit=256)
    stream.feed_data(b"x" * size + b"\nrest")
    stream.feed_eof()
    assert await read_line(stream) == b"x" * size + b"\n"
    assert await read_line(stream) == b"rest"
