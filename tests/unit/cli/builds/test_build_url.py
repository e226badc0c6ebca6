"""Tests build contexts that the client downloads from a URL."""

import asyncio
from contextlib import ExitStack

import pytest
from aiohttp import web

from cli.api.errors import CliError
from cli.build.context import _download
from tests.harness.serving import chunked_response, serving


async def test_context_is_downloaded_completely_or_fails_with_the_status() -> None:
    async def respond(_: web.Request) -> web.Response:
        return chunked_response(b"FROM scratch\n")

    app = web.Application()
    app.router.add_get("/Dockerfile", respond)
    async with serving(app) as address:
        with ExitStack() as stack:
            file = await asyncio.to_thread(_download, f"http://{address}/Dockerfile", stack)
            assert file.read() == b"FROM scratch\n"
            with pytest.raises(CliError, match=r"unable to prepare context: .* status 404"):
                await asyncio.to_thread(_download, f"http://{address}/missing", stack)
