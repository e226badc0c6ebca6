"""The body of a large answer, in large pieces however slow the link is.

A process that keeps up with its link is woken for every packet, and each time pays for a round of the loop, of TLS, of the HTTP parser and
of all that wait for the bytes: several times what the bytes cost. So the kernel is told to wake it only when a piece is there
(SO_RCVLOWAT).
"""

from __future__ import annotations

import asyncio
import socket
from contextlib import suppress
from typing import Self

import aiohttp

CHUNK_SIZE = 1 << 18  # bytes: what asyncio takes from a socket at a time
MAX_CHUNK_DELAY = 0.05  # seconds for which less than a piece is kept waiting
_TLS_BUFFER_MARGIN = 1 << 15  # bytes that may have left the socket without having arrived: a part of a TLS record


class BatchedBodyReader:
    """Iterate it for all pieces. A wait for one may be cancelled, and begun again."""

    def __init__(self, answer: aiohttp.ClientResponse) -> None:
        self._content = answer.content
        self._length = answer.content_length
        transport = answer.connection.transport if answer.connection else None
        self._socket: socket.socket | None = transport.get_extra_info("socket") if transport else None
        self._low_watermark = 1
        self._content.on_eof(
            self._on_eof
        )  # at once: the connection serves the next request before the last piece is taken

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> bytes:
        much = self._length is None or self._length - self._content.total_bytes > CHUNK_SIZE + _TLS_BUFFER_MARGIN
        self._set_low_watermark(CHUNK_SIZE if much else 1)
        timer = asyncio.get_running_loop().call_later(MAX_CHUNK_DELAY, self._set_low_watermark, 1)
        try:
            piece = await self._content.readany()
        finally:
            timer.cancel()
        if not piece:
            raise StopAsyncIteration
        return piece

    def _set_low_watermark(self, least: int) -> None:
        if self._socket is not None and least != self._low_watermark:
            self._low_watermark = least
            with suppress(OSError):  # the connection is closed: reading tells that
                self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVLOWAT, least)

    def _on_eof(self) -> None:
        self._set_low_watermark(1)
        self._socket = None
