"""Tests authentication and proxying in the `shoal dashboard` server, using a fake daemon that echoes requests."""

import asyncio
import gzip
import json
import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
from aiohttp import ClientSession, WSServerHandshakeError, web
from aiohttp.test_utils import TestServer
from yarl import URL

from cli.api.errors import CliError
from cli.dashboard.auth import TICKET_LIFETIME, DashboardBrowserAuth
from cli.dashboard.proxy import open_daemon_proxy
from cli.dashboard.server import DashboardServer
from cli.endpoint import parse_daemon_address
from tests.unit.dashboard.page import FILES, Page, complete_deploy_request, read_error


def make_fake_daemon() -> web.Application:
    async def echo_request(request: web.Request) -> web.Response:
        body = (await request.read()).decode()
        headers = {name.lower(): text for name, text in request.headers.items()}
        echoed = {"method": request.method, "path": request.raw_path, "headers": headers, "body": body}
        return web.json_response(echoed, status=int(request.query.get("status", 200)))

    async def stream_lines(request: web.Request) -> web.StreamResponse:
        response = web.StreamResponse()
        await response.prepare(request)
        await response.write(b"first\n")
        await asyncio.Event().wait()
        return response

    async def echo(request: web.Request) -> web.StreamResponse:
        socket = web.WebSocketResponse()
        await socket.prepare(request)
        async for message in socket:
            await socket.send_bytes(message.data.upper())
            if message.data == b"exit":
                break
        return socket

    app = web.Application()
    app.router.add_get("/lines", stream_lines)
    app.router.add_get("/dashboard/exec/one", echo)
    app.router.add_route("*", "/{path:.*}", echo_request)
    return app


@asynccontextmanager
async def open_dashboard(daemon: int) -> AsyncIterator[Page]:
    """Start a dashboard server for the daemon on port `daemon`, and yield a browser page."""
    async with (
        open_daemon_proxy(parse_daemon_address(f"tcp://127.0.0.1:{daemon}")) as proxy,
        DashboardServer(
            proxy, DashboardBrowserAuth(), FILES, {"server": "lab"}, complete_deploy_request
        ).listen() as address,
        ClientSession() as session,
    ):
        yield Page(address, session)


@pytest.fixture
async def page() -> AsyncIterator[Page]:
    async with TestServer(make_fake_daemon()) as daemon_server, open_dashboard(daemon_server.port) as browser_page:
        yield browser_page


async def test_login_url_authenticates_a_browser(page: Page) -> None:
    status, message = await read_error(page.send_request("/services"))
    assert status == 401
    assert "`shoal dashboard`" in message
    await page.log_in()
    async with page.send_request("/services") as response:
        assert response.status == 200
    await page.log_in()  # the same browser logs in again
    async with page.send_request("/dashboard/session") as response:
        assert (await response.json())["server"] == "lab"


async def test_ticket_reuse_is_rejected_and_revokes_the_first_session(page: Page) -> None:
    await page.log_in()
    async with ClientSession() as other:
        with pytest.raises(AssertionError, match="has expired or was already used"):
            await Page(str(page.address), other).log_in()
    assert (await read_error(page.send_request("/services")))[0] == 401


def test_ticket_expires() -> None:
    now = 0.0
    auth = DashboardBrowserAuth(lambda: now)
    now = TICKET_LIFETIME + 1
    assert auth.redeem_ticket(auth.ticket) == ""
    assert not auth.is_valid_session("")


async def test_static_files_have_security_and_cache_headers(page: Page) -> None:
    async with page.send_request("/dashboard") as response:
        assert str(response.url.path) == "/dashboard/"
        assert await response.read() == FILES["index.html"]
        assert "default-src 'none'; script-src 'self'" in response.headers["Content-Security-Policy"]
        assert response.headers["X-Frame-Options"] == "DENY"
    async with page.send_request("/dashboard/assets/main-1a2b.js") as response:
        assert response.content_type == "text/javascript"
        assert "immutable" in response.headers["Cache-Control"]


async def test_static_file_is_compressed_once_off_the_event_loop(page: Page, monkeypatch: pytest.MonkeyPatch) -> None:
    threads = []
    compress = gzip.compress

    def record_thread(data: bytes) -> bytes:
        threads.append(threading.current_thread())
        return compress(data)

    monkeypatch.setattr(gzip, "compress", record_thread)
    for _ in range(2):
        async with page.send_request("/dashboard/") as response:
            assert response.headers["Content-Encoding"] == "gzip"
            assert await response.read() == FILES["index.html"]
    assert len(threads) == 1
    assert threads[0] is not threading.current_thread()


@pytest.mark.parametrize("path", ["..%2f..%2fetc/passwd", "%2e%2e/x", "/etc/passwd", "assets", "assets/"])
async def test_path_traversal_returns_404(page: Page, path: str) -> None:
    await page.log_in()
    async with page.send_request(f"/dashboard/{path}") as response:
        assert response.status == 404


@pytest.mark.parametrize("host", ["rebound.example", "127.0.0.1.rebound.example", "192.0.2.1"])
async def test_foreign_host_header_is_rejected(page: Page, host: str) -> None:
    for path in ("/dashboard/", "/services", str(page.address)):
        assert (await read_error(page.send_request(path, headers={"Host": host})))[0] == 403


async def test_cross_origin_requests_are_rejected(page: Page) -> None:
    await page.log_in()
    for headers in ({"Origin": "http://127.0.0.1:1"}, {"Sec-Fetch-Site": "same-site"}, {"Origin": "null"}):
        assert (await read_error(page.send_request("/services", headers=headers)))[0] == 403


async def test_requests_are_proxied_without_browser_credentials(page: Page) -> None:
    await page.log_in()
    path = "/v1.51/images/a%2Fb%20c/json?filters=%7B%22a%22%3A1%7D&status=409"
    request_headers = {"X-Registry-Auth": "abc", "Origin": str(page.address.origin())}
    async with page.send_request(path, "POST", data=b"body", headers=request_headers) as response:
        assert response.status == 409
        assert response.headers["X-Content-Type-Options"] == "nosniff"
        echoed = await response.json()
    assert (echoed["method"], echoed["path"], echoed["body"]) == ("POST", path, "body")
    assert echoed["headers"]["x-registry-auth"] == "abc"
    assert not {"cookie", "origin", "authorization"} & echoed["headers"].keys()


async def test_deployment_gets_local_registry_credentials(page: Page) -> None:
    await page.log_in()
    async with page.send_request("/shoal/v1/cluster/stacks/shop?dry-run=1", "POST", json={"Project": {}}) as response:
        echoed = await response.json()
    assert echoed["path"].endswith("/shop?dry-run=1")
    assert json.loads(echoed["body"]) == {"Project": {}, "By": "me"}
    assert echoed["headers"]["x-registry-config"] == "secret"
    status, _ = await read_error(page.send_request("/shoal/v1/cluster/stacks/shop", "POST", data=b"["))
    assert status == 400


async def test_streaming_responses_are_not_buffered(page: Page) -> None:
    await page.log_in()
    async with page.send_request("/lines") as response:
        assert await response.content.readline() == b"first\n"


async def test_terminal_websocket_is_proxied_to_the_daemon(page: Page) -> None:
    with pytest.raises(WSServerHandshakeError):
        await page.session.ws_connect(page.address.join(URL("/dashboard/exec/one")))
    await page.log_in()
    async with await page.open_websocket("/dashboard/exec/one") as socket:
        await socket.send_bytes(b"ls\n")
        assert await socket.receive_bytes() == b"LS\n"
        await socket.send_bytes(b"exit")
        assert await socket.receive_bytes() == b"EXIT"
        assert (await socket.receive()).data == 1000
    with pytest.raises(WSServerHandshakeError):
        await (await page.open_websocket("/dashboard/exec/none"))


async def test_unreachable_daemon_returns_503_with_its_address() -> None:
    async with TestServer(make_fake_daemon()) as daemon_server:
        port = daemon_server.port
    async with open_dashboard(port) as page:
        await page.log_in()
        status, message = await read_error(page.send_request("/services"))
    assert status == 503
    assert f"tcp://127.0.0.1:{port}" in message


async def test_port_in_use_error_suggests_another_port(page: Page) -> None:
    async with open_daemon_proxy(parse_daemon_address("unix:///nowhere")) as proxy:
        with pytest.raises(CliError, match="Choose another --port"):
            async with DashboardServer(
                proxy, DashboardBrowserAuth(), FILES, {"server": "lab"}, complete_deploy_request
            ).listen(page.address.port or 0):
                pass
