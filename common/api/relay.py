"""Forwards HTTP requests to another server and relays the responses unchanged."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import nullcontext

import aiohttp
from aiohttp import web

from common.api import http
from common.auth.caller import CALLER_HEADER

_HOP_HEADERS = frozenset(
    {
        *("connection", "keep-alive", "transfer-encoding", "upgrade", "host", "content-length", "server", "date"),
        CALLER_HEADER.lower(),  # each hop sets the caller itself
    }
)


def forwardable_headers(headers: Mapping[str, str]) -> dict[str, str]:
    return {name: text for name, text in headers.items() if name.lower() not in _HOP_HEADERS}


async def relay_response(request: web.Request, upstream: aiohttp.ClientResponse) -> web.StreamResponse:
    """Stream the upstream response to the client. Raises aiohttp.ClientError if it is interrupted."""
    plain = upstream.status != 200 or upstream.content_length is not None
    response = (
        web.StreamResponse(status=upstream.status, reason=upstream.reason)
        if plain
        else http.create_stream_response(request)
    )
    response.headers.update(forwardable_headers(upstream.headers))
    response.content_length = upstream.content_length
    try:
        await response.prepare(request)
        # A quiet stream would otherwise notice a disconnect only at its next write.
        async with nullcontext() if plain else http.interrupt_on_disconnect(request):
            async for chunk in upstream.content.iter_any():
                await response.write(chunk)
        await response.write_eof()
    except ConnectionResetError:
        pass  # the client disconnected; exiting the upstream request's context closes that side
    return response
