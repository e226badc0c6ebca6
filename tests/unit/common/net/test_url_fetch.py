"""Tests URL fetching and its redirect rules. A local test server is made to count as a remote host."""

from unittest.mock import patch

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from common.errors import InvalidArgument, NotFound
from common.net import url_fetch as fetching
from worker.api.images.images import _download


async def fetch_text(url: str) -> str:
    async with fetching.fetch_url(url, f"failed to fetch {url}") as response:
        return await response.text()


@pytest.mark.parametrize("name", ["127.0.0.1", "localhost", "[::ffff:127.0.0.1]"])
async def test_remote_redirect_to_a_local_address_is_rejected(name: str) -> None:
    paths = []

    async def serve(request: web.Request) -> web.Response:
        paths.append(request.path)
        if request.path == "/own":
            return web.Response(text="own")
        return web.Response(status=302, headers={"Location": f"http://{name}:{server.port}/own"})

    app = web.Application()
    app.router.add_get("/{path}", serve)
    async with TestServer(app) as server:
        url = str(server.make_url("/first"))
        if name != "[::ffff:127.0.0.1]":  # only an IPv6 server would accept this address
            assert await fetch_text(url) == "own", "an explicitly local URL may redirect to a local address"
        paths.clear()
        with (
            patch.object(fetching, "resolves_to_local_address", return_value=False),
            pytest.raises(InvalidArgument, match="an address of this host"),
        ):
            await fetch_text(url)
    assert paths == ["/first"]


async def test_import_url_defaults_to_http() -> None:
    async def serve(_: web.Request) -> web.Response:
        return web.Response(body=b"archive")

    app = web.Application()
    app.router.add_get("/x.tar", serve)
    async with TestServer(app) as server:
        address = f"127.0.0.1:{server.port}"
        assert b"".join([chunk async for chunk in _download(f"{address}/x.tar")]) == b"archive"
        with pytest.raises(NotFound, match="the server responded with status 404"):
            _ = [chunk async for chunk in _download(f"http://{address}/no.tar")]
    with pytest.raises(InvalidArgument, match="specify an http or https URL"):
        _ = [chunk async for chunk in _download("ftp://127.0.0.1/x.tar")]
