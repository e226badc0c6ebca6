"""Limits how much an anonymous visitor can make a manager's daemon buffer.

The HTTP server keeps headers, trailers and pipelined requests in memory, which can be many megabytes per connection. Only bodies
have flow control.
"""

from __future__ import annotations

import asyncio

from worker.api.transport.tunnel_stream import ClientTunnelStream

ANONYMOUS_READ_LIMIT = 64 << 10  # bytes of handshake and headers per connection
_BODY_BYTES_PER_TLS_BYTE = 16  # TLS adds less than this share to a body, even with small records


class ReadLimit:
    """Counts the encrypted bytes of one connection until a user has authenticated on it."""

    def __init__(self) -> None:
        self._remaining = ANONYMOUS_READ_LIMIT
        self._is_lifted = False
        self._raised = asyncio.Event()

    def allow_body(self, size: int) -> None:
        self._remaining += size + size // _BODY_BYTES_PER_TLS_BYTE
        self._raised.set()

    def lift(self) -> None:
        self._is_lifted = True
        self._raised.set()

    def count(self, size: int) -> None:
        self._remaining -= size

    async def wait_for_room(self) -> None:
        """Wait until the connection may be read again. The timeout for unauthenticated connections ends the wait otherwise."""
        while self._remaining <= 0 and not self._is_lifted:
            self._raised.clear()
            await self._raised.wait()


class LimitedStream:
    """Stops reading from a visitor that has used up its limit."""

    def __init__(self, client: ClientTunnelStream, limit: ReadLimit) -> None:
        self._client = client
        self._limit = limit

    async def read(self) -> bytes:
        await self._limit.wait_for_room()
        data = await self._client.read()
        self._limit.count(len(data))
        return data

    async def send(self, data: bytes) -> None:
        await self._client.send(data)

    async def write_eof(self) -> None:
        await self._client.write_eof()

    async def wait_disconnected(self) -> None:
        await self._client.wait_disconnected()
