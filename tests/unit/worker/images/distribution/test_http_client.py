"""The registry client's HTTP behavior, tested against a server on loopback."""

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
from aiohttp import web
from aiohttp.typedefs import Handler

from common.errors import Unavailable
from common.settings import DaemonSettings
from common.text.image_reference import parse_reference
from tests.harness.serving import chunked_response, serving
from worker.host.registry_errors import RegistryError
from worker.images.distribution.credentials import RegistryCredentials
from worker.images.distribution.endpoints import RegistryEndpoint
from worker.images.distribution.repository import RegistryRepositoryClient
from worker.images.distribution.transport import RegistryEndpointClient, RegistryTransport

TOKEN = "t" * 100


@asynccontextmanager
async def serve_repository(handler: Handler) -> AsyncIterator[RegistryRepositoryClient]:
    app = web.Application()
    app.router.add_route("*", "/{path:.*}", handler)
    transport = RegistryTransport(DaemonSettings())
    async with serving(app) as address, transport.keep_open():
        host = address.replace("127.0.0.1", "localhost")  # aiohttp ignores cookies from IP addresses
        client = RegistryEndpointClient(transport, RegistryEndpoint(f"http://{host}", False))
        yield RegistryRepositoryClient(client, parse_reference(f"{host}/app"), RegistryCredentials())


def require_token(token_response: bytes) -> Handler:
    async def handle(request: web.Request) -> web.Response:
        if request.path == "/token":
            return chunked_response(token_response)
        if request.headers.get("Authorization") == f"Bearer {TOKEN}":
            return web.Response(body=b"manifest")
        return web.Response(status=401, headers={"WWW-Authenticate": f'Bearer realm="http://{request.host}/token"'})

    return handle


async def test_token_response_is_read_completely() -> None:
    async with serve_repository(require_token(json.dumps({"token": TOKEN}).encode())) as repository:
        assert (await repository.fetch_manifest("latest")).data == b"manifest"


@pytest.mark.parametrize("body", [b"{}", b'{"token": ""}', b"<html>"])
async def test_token_response_without_token_is_reported(body: bytes) -> None:
    async with serve_repository(require_token(body)) as repository:
        with pytest.raises(Unavailable, match="server localhost did not include a token in the response"):
            await repository.fetch_manifest("latest")


async def test_error_response_is_read_completely() -> None:
    async def handle(_: web.Request) -> web.Response:
        return chunked_response(b'{"errors": [{"code": "DENIED", "message": "quota exceeded"}]}', status=403)

    async with serve_repository(handle) as repository:
        with pytest.raises(RegistryError, match="denied: quota exceeded"):
            await repository.fetch_manifest("latest")


async def test_cookies_are_not_sent_back() -> None:
    received: list[str | None] = []

    async def handle(request: web.Request) -> web.Response:
        received.append(request.headers.get("Cookie"))
        return web.Response(headers={"Set-Cookie": "sid=0123abcd; Path=/"})

    async with serve_repository(handle) as repository:
        await repository.fetch_manifest("latest")
        await repository.request_with_retry("POST", f"{repository.base_url}/blobs/uploads/")
    assert received == [None, None]
