"""Reads HTTP bodies completely, with a size limit. A single `stream.read(size)` returns only the bytes that have arrived so far."""

from __future__ import annotations

import asyncio

from aiohttp import StreamReader

from common.errors import TooLarge


async def read_bounded(stream: StreamReader, limit: int, subject: str) -> bytes:
    """Read a whole stream. Raises TooLarge as soon as the data exceeds `limit` bytes; `subject` names it in the message."""
    data = bytearray()
    async for chunk in stream.iter_any():
        data += chunk
        if len(data) > limit:
            raise TooLarge(f"{subject} exceeds {limit} bytes")
    return bytes(data)


async def read_first_bytes(stream: StreamReader, size: int) -> bytes:
    """Read the first `size` bytes of a stream, or all of it if it is shorter."""
    try:
        return await stream.readexactly(size)
    except asyncio.IncompleteReadError as error:
        return error.partial
