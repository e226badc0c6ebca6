"""Streams request bodies of any size, for endpoints that accept archives."""

from __future__ import annotations

from collections.abc import AsyncIterator

from aiohttp import web
from aiohttp.http_exceptions import HttpProcessingError

from common.errors import InvalidArgument

_CHUNK_SIZE = 1 << 18


async def stream_request_body(request: web.Request) -> AsyncIterator[bytes]:
    """Yield the body in chunks. Raises InvalidArgument if the upload is interrupted."""
    try:
        async for chunk in request.content.iter_chunked(_CHUNK_SIZE):
            yield chunk
    except (ConnectionError, HttpProcessingError) as error:
        raise InvalidArgument(f"upload interrupted: {error}") from None
