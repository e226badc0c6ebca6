"""Tests reading a response body in large chunks, with bounded delay and the socket options restored afterward."""

import asyncio
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import aiohttp
import pytest

from worker.images.p2p import body
from worker.images.p2p.body import CHUNK_SIZE, BatchedBodyReader

PACKET = bytes(range(256)) * 16
SIZE = 4 * CHUNK_SIZE


@asynccontextmanager
async def pending_response() -> AsyncIterator[tuple[aiohttp.ClientResponse, asyncio.StreamWriter]]:
    """Yield a response of SIZE bytes whose body is not yet sent, and the server's writer for it."""
    accepted = asyncio.Queue[asyncio.StreamWriter]()

    async def send_headers(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n" % SIZE)
        accepted.put_nowait(writer)

    async with (
        await asyncio.start_server(send_headers, "127.0.0.1", 0) as server,
        aiohttp.ClientSession() as session,
        session.get(f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}/") as response,
        asyncio.timeout(60),
    ):
        writer = await accepted.get()
        try:
            yield response, writer
        finally:
            writer.close()


async def test_packets_are_coalesced_without_delaying_the_last_chunk(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(body, "MAX_CHUNK_DELAY", 3600)

    async def trickle() -> None:
        for _ in range(SIZE // len(PACKET)):
            writer.write(PACKET)
            await asyncio.sleep(0.001)

    async with pending_response() as (response, writer), asyncio.TaskGroup() as group:
        assert response.connection is not None
        assert response.connection.transport is not None
        sock = response.connection.transport.get_extra_info("socket")
        group.create_task(trickle())
        chunks = [chunk async for chunk in BatchedBodyReader(response)]
        assert b"".join(chunks) == PACKET * (SIZE // len(PACKET))
        assert len(chunks[0]) > 8 * len(PACKET)
        assert sock.getsockopt(socket.SOL_SOCKET, socket.SO_RCVLOWAT) == 1


async def test_small_chunk_is_delivered_when_no_more_data_follows() -> None:
    async with pending_response() as (response, writer):
        chunks = BatchedBodyReader(response)
        for word in (b"one", b"two"):
            next_chunk = asyncio.ensure_future(anext(chunks))
            await asyncio.sleep(0)
            writer.write(word)
            assert await next_chunk == word
