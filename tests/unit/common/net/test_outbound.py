"""Tests the proxy rules, trust store, address guard and timeouts of outbound HTTP, against servers on loopback."""

import asyncio
import os
import socket
import ssl
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest
import requests
from aiohttp import web

from common.errors import InvalidArgument
from common.net import outbound_adapter
from common.net.local_guard import LocalAddressBlocked
from common.net.outbound import create_outbound_session, outbound_request
from common.net.outbound_adapter import configure_requests_session, intercept_requests_sessions
from common.net.url_fetch import fetch_url
from tests.harness.certificates import CertificateAuthority
from tests.harness.serving import serving
from tests.harness.wait import eventually


class FakeServer(NamedTuple):
    """Acts as both a web server and a proxy. The target of a proxied request is an absolute URL."""

    port: int
    received: list[web.Request]

    @property
    def targets(self) -> list[str]:
        return [request.raw_path for request in self.received]


@pytest.fixture(autouse=True)
def _isolate_network(monkeypatch: pytest.MonkeyPatch) -> None:
    """Clear the proxy and CA variables, and resolve only inner.test, which points to loopback."""
    for name in [*os.environ]:
        if name.upper().endswith(("_PROXY", "_CA_BUNDLE")):
            monkeypatch.delenv(name)
    getaddrinfo = socket.getaddrinfo

    def resolve(host: str, port: Any, family: int = 0, type: int = 0, proto: int = 0, flags: int = 0) -> Any:
        return getaddrinfo(
            "127.0.0.1" if host == "inner.test" else host, port, family, type, proto, socket.AI_NUMERICHOST
        )

    monkeypatch.setattr(socket, "getaddrinfo", resolve)


@pytest.fixture
async def server(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[FakeServer]:
    received: list[web.Request] = []

    @web.middleware
    async def respond(request: web.Request, handler: object) -> web.Response:
        received.append(request)
        if request.method == "CONNECT":
            return web.Response(status=403)
        if location := request.query.get("to"):
            return web.Response(status=302, headers={"Location": location})
        if request.path == "/silent":
            await asyncio.Future()
        return web.Response(text="content", headers={"Set-Cookie": "sid=1"})

    async with serving(web.Application(middlewares=[respond]), cancel=True) as address:
        for name in ("HTTP_PROXY", "HTTPS_PROXY"):
            monkeypatch.setenv(name, f"http://me:hunter2@{address}")
        yield FakeServer(int(address.rpartition(":")[2]), received)


async def fetch_text(url: str) -> str:
    async with fetch_url(url, "failed") as response:
        return await response.text()


async def test_proxy_is_chosen_again_for_each_redirect(server: FakeServer) -> None:
    url = f"http://far.test/?to=http://127.0.0.1:{server.port}/direct"
    async with outbound_request("GET", url, timeout=30, allow_redirects=True) as response:
        assert await response.text() == "content"
    assert server.targets == [url, "/direct"]
    assert ["Proxy-Authorization" in request.headers for request in server.received] == [True, False]


async def test_proxy_errors_do_not_reveal_its_password(server: FakeServer, monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(InvalidArgument, match=r"the proxy refused to connect to far\.test \(403") as refused:
        await fetch_text("https://far.test/")
    monkeypatch.setenv("HTTPS_PROXY", f"socks5://me:hunter2@127.0.0.1:{server.port}")
    with pytest.raises(InvalidArgument, match="invalid HTTPS_PROXY") as invalid:
        await fetch_text("https://far.test/")
    assert "hunter2" not in refused.value.message + invalid.value.message


@pytest.mark.parametrize("no_proxy", ["", "inner.test"])
@pytest.mark.parametrize("host", ["127.0.0.1", "[::ffff:127.0.0.1]", "inner.test", "app.localhost"])
async def test_local_addresses_are_blocked_with_and_without_a_proxy(
    server: FakeServer, monkeypatch: pytest.MonkeyPatch, host: str, no_proxy: str
) -> None:
    monkeypatch.setenv("NO_PROXY", no_proxy)
    local = f"http://{host}:{server.port}/private"
    async with create_outbound_session(block_local=True) as session:
        with pytest.raises(LocalAddressBlocked):
            await session.get(local)
    assert server.targets == []
    with pytest.raises(InvalidArgument, match="refusing to follow a redirect"):
        await fetch_text(f"http://far.test/?to={local}")
    assert len(server.targets) == 1


async def test_guard_allows_a_proxy_on_loopback(server: FakeServer) -> None:
    async with create_outbound_session(block_local=True) as session, session.get("http://far.test/file") as response:
        assert await response.text() == "content"
    assert server.targets == ["http://far.test/file"]


async def test_request_to_a_silent_server_times_out(server: FakeServer) -> None:
    with pytest.raises(TimeoutError):
        async with outbound_request("GET", f"http://127.0.0.1:{server.port}/silent", timeout=0.01):
            pass


@pytest.mark.parametrize("host", ["127.0.0.1", "far.test"], ids=["direct", "proxied"])
async def test_closing_a_requests_session_disconnects_while_a_response_is_referenced(
    server: FakeServer, host: str
) -> None:
    with requests.Session() as session:
        configure_requests_session(session, "")
        response = await asyncio.to_thread(session.get, f"http://{host}:{server.port}/")
        assert server.received[0].transport is not None

    await eventually(lambda: server.received[0].transport is None)
    assert response.text == "content"


async def test_requests_session_follows_the_proxy_rules_and_sends_no_cookies(server: FakeServer) -> None:
    with requests.Session() as session:
        configure_requests_session(session, "")
        for url in ("http://far.test/a", "http://far.test/b", f"http://127.0.0.1:{server.port}/c"):
            assert (await asyncio.to_thread(session.get, url)).text == "content"
    assert server.targets == ["http://far.test/a", "http://far.test/b", "/c"]
    assert not any("Cookie" in request.headers for request in server.received)


def get_intercepted(url: str) -> str:
    with intercept_requests_sessions():
        return requests.get(url).text


async def test_intercepted_requests_have_a_size_limit_and_a_timeout(
    server: FakeServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(outbound_adapter, "_MAX_BODY_BYTES", 3)
    with pytest.raises(requests.RequestException, match="exceeds 3 bytes"):
        await asyncio.to_thread(get_intercepted, "http://far.test/")
    assert (await asyncio.to_thread(requests.get, "http://far.test/")).text == "content", "other code is unaffected"
    monkeypatch.setattr(outbound_adapter, "READ_TIMEOUT", 0.01)
    with pytest.raises(requests.ReadTimeout):
        await asyncio.to_thread(get_intercepted, "http://far.test/silent")


async def test_intercepted_requests_use_the_system_trust_store(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    ca, tls = CertificateAuthority(tmp_path / "ca"), ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(*ca.issue("server", use="server"))
    async with serving(web.Application(), tls=tls) as address:
        with pytest.raises(requests.exceptions.SSLError):
            await asyncio.to_thread(get_intercepted, f"https://{address}/")
        monkeypatch.setenv("SSL_CERT_FILE", str(ca.file))
        assert "404" in await asyncio.to_thread(get_intercepted, f"https://{address}/")


async def test_response_that_trickles_forever_times_out(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def trickle(request: web.Request) -> web.StreamResponse:
        response = web.StreamResponse()
        await response.prepare(request)
        while True:
            await response.write(b" ")
            await asyncio.sleep(0.01)

    ca = CertificateAuthority(tmp_path / "ca")
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(*ca.issue("server", use="server"))
    monkeypatch.setenv("SSL_CERT_FILE", str(ca.file))
    monkeypatch.setattr(outbound_adapter, "RESPONSE_TIMEOUT", 0.1)
    app = web.Application()
    app.router.add_get("/", trickle)
    async with serving(app, tls=tls, cancel=True) as address:
        with pytest.raises(requests.RequestException, match="timed out"):
            await asyncio.to_thread(get_intercepted, f"https://{address}/")
