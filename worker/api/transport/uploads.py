"""Streams request bodies of any size, for endpoints that accept archives."""

from __future__ import annotations

import asyncio
import zlib
from collections.abc import AsyncIterator
from typing import TypeVar

from aiohttp import web
from aiohttp.http_exceptions import HttpProcessingError

from common.api import http
from common.api.parse import parse_json
from common.errors import InvalidArgument, TooLarge
from common.limits import MAX_JSON_BODY

T = TypeVar("T")
_CHUNK_SIZE = 1 << 18


async def stream_request_body(request: web.Request) -> AsyncIterator[bytes]:
    """Yield the body in chunks. Raises InvalidArgument if the upload is interrupted."""
    try:
        async for chunk in request.content.iter_chunked(_CHUNK_SIZE):
            yield chunk
    except (ConnectionError, HttpProcessingError) as error:
        raise InvalidArgument(f"upload interrupted: {error}") from None


async def read_compressed_json(request: web.Request, kind: type[T]) -> T:
    """Parse a JSON body that may have `Content-Encoding: gzip`. Raises InvalidArgument and TooLarge."""
    if request.headers.get("Content-Encoding") != "gzip":
        return await http.read_json(request, kind)
    compressed = await request.read()
    return await asyncio.to_thread(lambda: parse_json(_decompress(compressed), kind))


def _decompress(compressed: bytes) -> bytes:
    try:
        data = zlib.decompressobj(wbits=31).decompress(compressed, MAX_JSON_BODY + 1)
    except zlib.error as error:
        raise InvalidArgument(f"invalid gzip request body: {error}") from None
    if len(data) > MAX_JSON_BODY:
        raise TooLarge(f"request body exceeds {MAX_JSON_BODY} bytes")
    return data
