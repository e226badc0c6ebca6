"""Tests registry error responses: the JSON of the distribution spec, or an abort if the response has started."""

from collections.abc import AsyncIterator
from typing import Any

import aiohttp
import pytest
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

from common.errors import NoSpace, Unavailable
from worker.images.registry.errors import RegistryError
from worker.images.registry.server import create_registry_app

FAILURES = {
    "refused": RegistryError("BLOB_UNKNOWN", "no such blob", "one", "two", headers={"X-More": "1"}),
    "full": NoSpace("no space left on device"),
    "unavailable": Unavailable("no manager is reachable"),
    "unexpected": ZeroDivisionError("oops"),
}


async def fail(request: web.Request) -> web.StreamResponse:
    if "late" in request.query:
        response = web.StreamResponse(headers={"Content-Length": "10"})
        await response.prepare(request)
        await response.write(b"12345")
    raise FAILURES[request.match_info["name"]]


@pytest.fixture
async def client() -> AsyncIterator[TestClient[Any, Any]]:
    async with TestClient(TestServer(create_registry_app([web.get("/{name}", fail)]))) as test_client:
        yield test_client


@pytest.mark.parametrize(
    ("name", "status", "codes"),
    [("refused", 404, ["BLOB_UNKNOWN"] * 2), ("full", 507, ["SIZE_INVALID"]), ("unavailable", 503, ["UNAVAILABLE"])],
)
async def test_errors_are_returned_as_distribution_spec_json(
    client: TestClient[Any, Any], name: str, status: int, codes: list[str]
) -> None:
    response = await client.get(f"/{name}")
    body = await response.json()
    assert (response.status, [error["code"] for error in body["errors"]]) == (status, codes)
    assert status < 500 or response.reason == body["errors"][0]["message"]


@pytest.mark.parametrize("name", [*FAILURES])
async def test_error_after_the_response_starts_aborts_it(client: TestClient[Any, Any], name: str) -> None:
    response = await client.get(f"/{name}?late")
    with pytest.raises(aiohttp.ClientPayloadError):
        await response.read()
