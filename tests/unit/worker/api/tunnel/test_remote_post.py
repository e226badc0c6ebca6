"""Tests streaming another node's response line by line."""

from contextlib import nullcontext
from unittest.mock import AsyncMock, Mock

import msgspec
import pytest

from worker.api.tunnel.remote_post import post_to_node

RESPONSE_HEAD = b"HTTP/1.0 200 OK\r\n\r\n"


class EmptyRequest(msgspec.Struct):
    pass


def make_pool(*reads: bytes | Exception) -> Mock:
    stream = Mock(send=AsyncMock(), read=AsyncMock(side_effect=reads))
    return Mock(connect=Mock(return_value=nullcontext(stream)))


@pytest.mark.parametrize(
    "chunks",
    [
        [RESPONSE_HEAD + b"one\ntwo\n"],
        [RESPONSE_HEAD + b"one\ntwo"],
        [RESPONSE_HEAD + b"one\nt", b"wo\n"],
        [RESPONSE_HEAD, b"one\ntwo\n"],
    ],
)
async def test_body_is_split_into_lines_regardless_of_chunk_boundaries(chunks: list[bytes]) -> None:
    lines = post_to_node(make_pool(*chunks, b""), Mock(), "/path", EmptyRequest())
    assert [line async for line in lines] == [b"one", b"two"]


async def test_line_received_with_headers_is_yielded_before_next_read() -> None:
    pool = make_pool(RESPONSE_HEAD + b"one\n", ConnectionResetError())
    lines = post_to_node(pool, Mock(), "/path", EmptyRequest())
    assert await anext(lines) == b"one"
    await lines.aclose()
