"""Tests that a relayed stream ends with its client."""

import asyncio
from collections.abc import AsyncGenerator

import aiohttp
from aiohttp import web

from common.api import http
from common.api.relay import relay_response
from tests.harness.serving import serving
from tests.harness.wait import eventually


async def test_quiet_upstream_is_closed_when_the_client_disconnects() -> None:
    closed = asyncio.Event()

    async def lines() -> AsyncGenerator[bytes, None]:
        try:
            yield b"first\n"
            await asyncio.Event().wait()
        finally:
            closed.set()

    async def follow(request: web.Request) -> web.StreamResponse:
        return await http.stream_response(request, lines(), content_type="text/plain")

    async def relay(request: web.Request) -> web.StreamResponse:
        async with session.get(f"http://{address}/follow") as upstream:
            return await relay_response(request, upstream)

    app = http.create_http_application()
    app.add_routes([web.get("/follow", follow), web.get("/relay", relay)])
    async with serving(app) as address, aiohttp.ClientSession() as session:
        async with session.get(f"http://{address}/relay") as response:
            assert await response.content.readline() == b"first\n"
        await eventually(closed.is_set)
