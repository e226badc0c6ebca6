"""Tests that the loopback registry serves local clients and rejects requests made by web pages."""

from collections.abc import AsyncIterator
from typing import Any

import pytest
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

from worker.images.registry.server import create_registry_app


async def ok_handler(_: web.Request) -> web.Response:
    return web.Response(text="reached")


@pytest.fixture
async def client() -> AsyncIterator[TestClient[Any, Any]]:
    async with TestClient(TestServer(create_registry_app([web.post("/v2/", ok_handler)]))) as test_client:
        yield test_client


@pytest.mark.parametrize(
    "headers",
    [
        {},
        {"Host": "localhost:5000"},
        {"Host": "LOCALHOST"},
        {"Host": "127.0.0.1:5000"},
        {"Host": "[::1]:5000"},
        {"Host": "registry.localhost:5000"},
        {"Host": "localhost:5000", "Origin": "http://localhost:5000", "Sec-Fetch-Site": "same-origin"},
        {"Sec-Fetch-Site": "none"},  # the user typed the URL
    ],
)
async def test_local_clients_are_served(client: TestClient[Any, Any], headers: dict[str, str]) -> None:
    response = await client.post("/v2/", headers=headers)
    assert (response.status, await response.text()) == (200, "reached")


@pytest.mark.parametrize(
    ("headers", "message"),
    [
        ({"Host": "pages.example:5000"}, "host 'pages.example:5000' is not a loopback address"),
        ({"Host": "127.0.0.1.pages.example"}, "is not a loopback address"),
        ({"Host": "[::1"}, "is not a loopback address"),
        ({"Host": ""}, "is not a loopback address"),
        ({"Origin": "http://pages.example"}, "(Origin: http://pages.example)"),
        ({"Origin": "null"}, "(Origin: null)"),
        ({"Host": "localhost:5000", "Origin": "http://localhost:3000"}, "(Origin: http://localhost:3000)"),
        ({"Sec-Fetch-Site": "cross-site"}, "(Origin: not set)"),
    ],
)
async def test_cross_origin_and_dns_rebinding_requests_are_rejected(
    client: TestClient[Any, Any], headers: dict[str, str], message: str
) -> None:
    response = await client.post("/v2/", headers=headers)
    (error,) = (await response.json())["errors"]
    assert (response.status, error["code"]) == (403, "DENIED")
    assert message in error["message"]
