"""Tests that the API limits concurrent connections and keeps serving the open ones."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path

import aiohttp
import pytest
from aiohttp import web

from common import limits
from common.api import http
from worker.api.http import RAW_STREAM_TYPE, hijack
from worker.api.transport.connections import ConnectionLimitRunner


@pytest.fixture(autouse=True)
def limit_to_two_connections() -> Iterator[None]:
    limits.configure_limits({"connections": 2})
    yield
    limits.configure_limits({})


@asynccontextmanager
async def serve_api(path: Path, handler: http.Handler) -> AsyncIterator[web.Application]:
    app = http.create_http_application()
    app.router.add_get("/_ping", handler)
    runner = ConnectionLimitRunner(app)
    await runner.setup()
    await web.UnixSite(runner, str(path)).start()
    yield app
    await runner.cleanup()


async def test_connection_over_the_limit_gets_503(tmp_path: Path) -> None:
    async def ping(_: web.Request) -> web.Response:
        return web.Response(text="OK")

    def client() -> aiohttp.ClientSession:
        return aiohttp.ClientSession("http://api", connector=aiohttp.UnixConnector(str(tmp_path / "api")))

    async def status(session: aiohttp.ClientSession) -> int:
        async with session.get("/_ping") as response:
            if response.status == 503:
                assert "too many open connections (limit 2)" in (await response.json())["message"]
            return response.status

    async with serve_api(tmp_path / "api", ping) as app, client() as first, client() as third:
        async with client() as second:
            assert [await status(session) for session in (first, second, third, first)] == [200, 200, 503, 200]
            assert app[http.ERROR_COUNTS] == {503: 1}

        while await status(third) == 503:
            pass  # until the server notices the disconnect


async def test_hijacked_connections_free_their_slot_when_closed(tmp_path: Path) -> None:
    """Every `docker exec` hijacks a connection."""

    async def hijack_connection(request: web.Request) -> web.StreamResponse:
        return await hijack(request, RAW_STREAM_TYPE)

    async with serve_api(tmp_path / "api", hijack_connection):
        for _ in range(5):
            reader, writer = await asyncio.open_unix_connection(str(tmp_path / "api"))
            writer.write(b"GET /_ping HTTP/1.1\r\nHost: d\r\nUpgrade: tcp\r\n\r\n")
            assert (await reader.read()).startswith(b"HTTP/1.1 101 ")
            writer.close()
            await writer.wait_closed()
