"""The registry client's HTTP behavior, tested against a server on loopback."""

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from unittest.mock import Mock

import pytest
from aiohttp import web
from aiohttp.typedefs import Handler

from common.errors import Forbidden, Unavailable
from common.settings import DaemonSettings
from common.text.image_reference import parse_reference
from tests.harness.serving import chunked_response, serving
from worker.host.registry_errors import PullDenied, RegistryError, pull_error
from worker.images.distribution import tokens
from worker.images.distribution.confined import confine_registry_requests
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


@pytest.mark.parametrize(
    ("status", "body"),
    [
        (401, {"details": "token is expired"}),
        (403, {"errors": [{"code": "UNKNOWN", "message": "token is expired"}]}),
        (400, {"error": "invalid_grant", "error_description": "token is expired"}),
    ],
)
async def test_token_refusal_denies_the_pull_with_the_servers_reason(status: int, body: object) -> None:
    async def handle(request: web.Request) -> web.StreamResponse:
        if request.path == "/token":
            return chunked_response(json.dumps(body).encode(), status)
        return await require_token(b"")(request)

    async with serve_repository(handle) as repository:
        with pytest.raises(RegistryError) as refusal:
            await repository.fetch_manifest("latest")
    error = pull_error(refusal.value, repository.reference)
    assert isinstance(error, PullDenied), "only this error leads to an anonymous retry"
    assert f"token is expired (localhost denied the token request with status {status})" in error.message


class HarborRegistry:
    """Accepts only its newest token, and responds to any other with a Basic challenge."""

    def __init__(self) -> None:
        self.issued = self.rejected = 0

    async def handle(self, request: web.Request) -> web.Response:
        if request.path == "/token":
            self.issued += 1
            return web.json_response({"token": str(self.issued), "expires_in": 300})
        if "Authorization" not in request.headers:
            return web.Response(status=401, headers={"WWW-Authenticate": f'Bearer realm="http://{request.host}/token"'})
        if request.headers["Authorization"] != f"Bearer {self.issued}":
            self.rejected += 1
            return web.Response(status=401, headers={"WWW-Authenticate": 'Basic realm="harbor"'})
        return web.Response(body=b"manifest")


async def test_token_is_renewed_before_it_expires(monkeypatch: pytest.MonkeyPatch) -> None:
    registry, clock = HarborRegistry(), Mock()
    monkeypatch.setattr(tokens, "time", clock)
    async with serve_repository(registry.handle) as repository:
        for now, issued in ((0, 1), (200, 1), (299, 2)):
            clock.monotonic.return_value = now
            await repository.fetch_manifest("latest")
            assert (registry.issued, registry.rejected) == (issued, 0)


async def test_token_is_renewed_after_a_basic_challenge() -> None:
    registry = HarborRegistry()
    async with serve_repository(registry.handle) as repository:
        await repository.fetch_manifest("latest")
        registry.issued += 1
        assert (await repository.fetch_manifest("latest")).data == b"manifest"


async def test_confined_user_cannot_reach_this_node_through_a_proxy(monkeypatch: pytest.MonkeyPatch) -> None:
    async with serve_repository(require_token(b"")) as repository:
        monkeypatch.setenv("HTTP_PROXY", repository.endpoint.url)
        url = repository.base_url.replace("localhost", "app.localhost")
        with confine_registry_requests(confined=True), pytest.raises(Forbidden, match="is an address of this node"):
            await repository.send("GET", url)
