"""Reads a large response body in large chunks, even on a slow link.

A process that keeps up with its link is woken for every packet. Each wakeup runs the event loop, TLS, the HTTP parser and all
consumers, which costs several times more than handling the bytes. SO_RCVLOWAT makes the kernel wait for a full chunk instead.
"""

from __future__ import annotations

import asyncio
import socket
from contextlib import suppress
from typing import Self

import aiohttp

CHUNK_SIZE = 1 << 18  # bytes that asyncio reads from a socket at a time
MAX_CHUNK_DELAY = 0.05  # seconds before a partial chunk is delivered
_TLS_BUFFER_MARGIN = 1 << 15  # bytes that may be buffered in a partial TLS record


class BatchedBodyReader:
    """Iterates over the chunks of a response body. A canceled read can safely be retried."""

    def __init__(self, response: aiohttp.ClientResponse) -> None:
        self._content = response.content
        self._length = response.content_length
        transport = response.connection.transport if response.connection else None
        self._socket: socket.socket | None = transport.get_extra_info("socket") if transport else None
        self._low_watermark = 1
        self._content.on_eof(self._on_eof)  # reset at EOF: the socket may be reused before the last read

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> bytes:
        batch = self._length is None or self._length - self._content.total_bytes > CHUNK_SIZE + _TLS_BUFFER_MARGIN
        self._set_low_watermark(CHUNK_SIZE if batch else 1)
        timer = asyncio.get_running_loop().call_later(MAX_CHUNK_DELAY, self._set_low_watermark, 1)
        try:
            chunk = await self._content.readany()
        finally:
            timer.cancel()
        if not chunk:
            raise StopAsyncIteration
        return chunk

    def _set_low_watermark(self, size: int) -> None:
        if self._socket is not None and size != self._low_watermark:
            self._low_watermark = size
            with suppress(OSError):  # already closed; the next read reports it
                self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVLOWAT, size)

    def _on_eof(self) -> None:
        self._set_low_watermark(1)
        self._socket = None
