"""Relays one HTTP connection between nodes, in both directions and with half-close.

Attach and exec clients close their input and keep reading output. TLS cannot express that, so a WebSocket carries the bytes, and
an empty message marks EOF in one direction.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Protocol

from aiohttp import ClientWebSocketResponse, WSMsgType, web

from common.net.keepalive import is_peer_unresponsive
from worker.api.http import STREAM_READ_SIZE
from worker.api.transport.attachment import watch_socket_hangup

CHUNK_SIZE = 64 << 10  # bytes
_MAX_MESSAGE_SIZE = 120 << 10  # nodes reject messages of 2 * CHUNK_SIZE
LIVENESS_POLL_INTERVAL = 2.0  # seconds between checks that the other host still responds


class TunnelStream(Protocol):
    async def read(self) -> bytes:
        """Return the next bytes, or b"" at EOF. Raises ConnectionError if the peer has disconnected."""

    async def send(self, data: bytes) -> None: ...

    async def write_eof(self) -> None:
        """Close the sending direction."""


class ClientTunnelStream(TunnelStream, Protocol):
    async def wait_disconnected(self) -> None:
        """After the client's EOF, wait until it disconnects entirely, then raise ConnectionError."""


class LocalTunnelStream:
    """Wraps a connection to a server on this node, such as its own Engine API."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer

    async def read(self) -> bytes:
        return await self._reader.read(STREAM_READ_SIZE)

    async def send(self, data: bytes) -> None:
        self._writer.write(data)
        await self._writer.drain()

    async def write_eof(self) -> None:
        self._writer.write_eof()

    def close(self) -> None:
        self._writer.transport.abort()


class WebSocketTunnelStream:
    """Wraps either end of a WebSocket between two nodes."""

    def __init__(self, websocket: web.WebSocketResponse | ClientWebSocketResponse, buffered: bytes = b"") -> None:
        """Start one relayed connection. `buffered` is data that was already read from the WebSocket."""
        self._websocket = websocket
        self._buffered = buffered
        self._eof_received = self._eof_sent = False

    async def read(self) -> bytes:
        if self._buffered:
            first, self._buffered = self._buffered, b""
            return first
        message = await self._websocket.receive()
        if message.type is not WSMsgType.BINARY:
            raise ConnectionResetError("connection closed by the other node")
        self._eof_received = self._eof_received or not message.data
        return bytes(message.data)

    async def send(self, data: bytes) -> None:
        for start in range(0, len(data), _MAX_MESSAGE_SIZE):
            await self._websocket.send_bytes(data[start : start + _MAX_MESSAGE_SIZE])

    async def write_eof(self) -> None:
        self._eof_sent = True
        await self._websocket.send_bytes(b"")

    async def wait_disconnected(self) -> None:
        while True:
            await self.read()

    async def wait_for_both_eofs(self) -> None:
        """Wait until both sides have sent EOF, so that the WebSocket can be reused. Raises ConnectionResetError."""
        if not self._eof_sent:
            await self.write_eof()
        while not self._eof_received:
            await self.read()


async def relay_streams(client: ClientTunnelStream, server: TunnelStream) -> None:
    """Copy bytes in both directions until the server's EOF. Raises ConnectionError if either side disconnects first."""
    failure: ConnectionError | None = None
    try:
        async with asyncio.TaskGroup() as group:
            input_task = group.create_task(_forward_input(client, server))
            while data := await server.read():
                await client.send(data)
            input_task.cancel()
    except* ConnectionError as errors:
        failure = ConnectionResetError(str(errors.exceptions[0]))
    if failure is not None:  # raised here, because except* would wrap it in a group again
        raise failure


async def _forward_input(client: ClientTunnelStream, server: TunnelStream) -> None:
    """Forward the client's data until it disconnects. Write errors are ignored, since the server may still have a response to send."""
    while data := await client.read():
        with suppress(ConnectionError):
            await server.send(data)
    with suppress(OSError):
        await server.write_eof()
    await client.wait_disconnected()


@asynccontextmanager
async def abort_on_disconnect(connection: socket.socket | None) -> AsyncIterator[None]:
    """Abort the block with ConnectionResetError if the peer closes the connection fully or its host becomes unreachable."""
    if connection is None or connection.fileno() < 0:
        raise ConnectionResetError("connection is closed")
    loop = asyncio.get_running_loop()
    scope = asyncio.timeout(None)
    timer: asyncio.TimerHandle

    def check_liveness() -> None:
        nonlocal timer
        if is_peer_unresponsive(connection):
            scope.reschedule(loop.time())
        else:
            timer = loop.call_later(LIVENESS_POLL_INTERVAL, check_liveness)

    timer = loop.call_later(LIVENESS_POLL_INTERVAL, check_liveness)
    try:
        async with scope:
            with watch_socket_hangup(connection.fileno(), lambda: scope.reschedule(loop.time())):
                yield
    except TimeoutError:
        if not scope.expired():
            raise
        raise ConnectionResetError("peer disconnected") from None
    finally:
        timer.cancel()
