"""Tests the retry behavior of forwarded requests."""

import aiohttp
import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from common.net.internal_http import create_internal_session


@pytest.mark.parametrize(("method", "times"), [("DELETE", 1), ("POST", 1), ("GET", 2)])
async def test_mutating_request_is_not_retried_if_response_is_lost(method: str, times: int) -> None:
    received = []

    async def drop_connection(request: web.Request) -> web.Response:
        received.append(request.method)
        assert request.transport is not None
        request.transport.abort()
        return web.Response()

    app = web.Application()
    app.router.add_route("*", "/", drop_connection)
    async with TestServer(app) as server, create_internal_session(aiohttp.TCPConnector()) as session:
        with pytest.raises(aiohttp.ClientConnectionError):
            await session.request(method, server.make_url("/"))
    assert received == [method] * times
