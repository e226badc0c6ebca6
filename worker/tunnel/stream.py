"""One HTTP connection that goes on over another node: its bytes both ways, with an end of each direction of its own.

Clients of attach and exec end their input and still read output. TLS cannot say that, so between nodes a web socket carries the
bytes, and an empty message is the end of one direction.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Protocol

from aiohttp import ClientWebSocketResponse, WSMsgType, web

from common.watched import is_peer_unresponsive
from worker.api.attachment import watch_hangup

CHUNK_SIZE = 64 << 10  # bytes
LIVENESS_POLL_INTERVAL = 2.0  # seconds between looks whether the other host still answers


class TunnelStream(Protocol):
    async def read(self) -> bytes:
        """b"" at the end of what the other side sends. Raises ConnectionError where it is gone."""

    async def send(self, data: bytes) -> None: ...

    async def write_eof(self) -> None:
        """Nothing more is sent."""


class ClientStream(TunnelStream, Protocol):
    async def wait_disconnected(self) -> None:
        """Raises ConnectionError once it reads no more either, after it has ended what it sends."""


class LocalStream:
    """A connection to this node's own Engine API."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer

    async def read(self) -> bytes:
        return await self._reader.read(CHUNK_SIZE)

    async def send(self, data: bytes) -> None:
        self._writer.write(data)
        await self._writer.drain()

    async def write_eof(self) -> None:
        self._writer.write_eof()

    def close(self) -> None:
        self._writer.transport.abort()


class WebSocketStream:
    """A web socket between two nodes, on either side."""

    def __init__(self, carrier: web.WebSocketResponse | ClientWebSocketResponse, first: bytes = b"") -> None:
        """For one connection, of which `first` was read already."""
        self._websocket = carrier
        self._buffered = first
        self._eof_received = self._eof_sent = False

    async def read(self) -> bytes:
        if self._buffered:
            first, self._buffered = self._buffered, b""
            return first
        message = await self._websocket.receive()
        if message.type is not WSMsgType.BINARY:
            raise ConnectionResetError("the other node has ended the connection")
        self._eof_received = self._eof_received or not message.data
        return bytes(message.data)

    async def send(self, data: bytes) -> None:
        await self._websocket.send_bytes(data)

    async def write_eof(self) -> None:
        self._eof_sent = True
        await self._websocket.send_bytes(b"")

    async def wait_disconnected(self) -> None:
        while True:
            await self.read()

    async def finish(self) -> None:
        """Return once both have said all, so that another connection can begin. Raises ConnectionResetError."""
        if not self._eof_sent:
            await self.write_eof()
        while not self._eof_received:
            await self.read()


async def relay_streams(client: ClientStream, server: TunnelStream) -> None:
    """Bytes both ways until the server has sent all. Raises ConnectionError where either is gone before."""
    lost: ConnectionError | None = None
    try:
        async with asyncio.TaskGroup() as group:
            sending = group.create_task(_forward_input(client, server))
            while data := await server.read():
                await client.send(data)
            sending.cancel()
    except* ConnectionError as errors:
        lost = ConnectionResetError(str(errors.exceptions[0]))
    if lost is not None:  # what is raised above is a group again
        raise lost


async def _forward_input(client: ClientStream, server: TunnelStream) -> None:
    """What the client sends, for as long as it is there: a server that takes no more may still have something to say."""
    while data := await client.read():
        with suppress(ConnectionError):
            await server.send(data)
    with suppress(OSError):
        await server.write_eof()
    await client.wait_disconnected()


@asynccontextmanager
async def abort_on_disconnect(connection: socket.socket | None) -> AsyncIterator[None]:
    """Leave the block by ConnectionResetError when the other end is closed for good or its host is gone, whatever is waited for."""
    if connection is None or connection.fileno() < 0:
        raise ConnectionResetError("the connection is closed")
    loop = asyncio.get_running_loop()
    limit = asyncio.timeout(None)
    timer: asyncio.TimerHandle

    def check_liveness() -> None:
        nonlocal timer
        if is_peer_unresponsive(connection):
            limit.reschedule(loop.time())
        else:
            timer = loop.call_later(LIVENESS_POLL_INTERVAL, check_liveness)

    timer = loop.call_later(LIVENESS_POLL_INTERVAL, check_liveness)
    try:
        async with limit:
            with watch_hangup(connection.fileno(), lambda: limit.reschedule(loop.time())):
                yield
    except TimeoutError:
        if not limit.expired():
            raise
        raise ConnectionResetError("the other side went away") from None
    finally:
        timer.cancel()
