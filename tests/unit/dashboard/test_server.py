"""Tests authentication and proxying in the `shoal dashboard` server, using a fake daemon that echoes requests."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest
from aiohttp import ClientSession, WSServerHandshakeError, web
from aiohttp.test_utils import TestServer
from yarl import URL

from cli.api.errors import CliError
from cli.dashboard.auth import TICKET_LIFETIME, BrowserAuth
from cli.dashboard.proxy import open_daemon_proxy
from cli.dashboard.server import DashboardServer
from cli.endpoint import parse_daemon_address

FILES = {"index.html": b"<title>Shoal</title>", "assets/main-1a2b.js": b"go()"}


def make_fake_daemon() -> web.Application:
    async def echo_request(request: web.Request) -> web.Response:
        body = (await request.read()).decode()
        headers = {name.lower(): text for name, text in request.headers.items()}
        found = {"method": request.method, "path": request.raw_path, "headers": headers, "body": body}
        return web.json_response(found, status=int(request.query.get("status", 200)))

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


def complete_deploy_request(name: str, body: dict[str, Any]) -> tuple[dict[str, Any], dict[str, str]]:
    return {**body, "By": name}, {"X-Registry-Config": "secret"}


class Page:
    """Simulates a browser with the dashboard open. `path` may also be a full URL."""

    def __init__(self, address: str, session: ClientSession) -> None:
        self.address = URL(address)
        self.session = session

    def ask(self, path: str, method: str = "GET", **options: Any) -> Any:
        return self.session.request(method, self.address.join(URL(path, encoded=True)), **options)

    async def enter(self) -> None:
        """Exchange the ticket for a token, as the page does, because browsers do not send the URL fragment."""
        ticket = URL(self.address.fragment).query["ticket"]
        async with self.ask("/dashboard/session", "POST", json={"ticket": ticket}) as answer:
            assert (answer.status, [*answer.cookies]) == (200, []), await answer.text()
            self.session.headers["Authorization"] = f"Bearer {(await answer.json())['token']}"

    async def socket(self, path: str) -> Any:
        async with self.ask(f"/dashboard/ticket?for={path}", "POST") as answer:
            ticket = (await answer.json())["ticket"]
        return self.session.ws_connect(self.address.join(URL(f"{path}?ticket={ticket}")), headers={"Authorization": ""})


@asynccontextmanager
async def open_dashboard(daemon: int) -> AsyncIterator[Page]:
    """Start a dashboard server for the daemon on port `daemon`, and yield a browser page."""
    async with (
        open_daemon_proxy(parse_daemon_address(f"tcp://127.0.0.1:{daemon}")) as found,
        DashboardServer(found, BrowserAuth(), FILES, {"server": "lab"}, complete_deploy_request).open() as address,
        ClientSession() as session,
    ):
        yield Page(address, session)


@pytest.fixture
async def page() -> AsyncIterator[Page]:
    async with TestServer(make_fake_daemon()) as there, open_dashboard(there.port) as found:
        yield found


async def read_error(answer: Any) -> tuple[int, str]:
    async with answer as found:
        return found.status, (await found.json())["message"]


async def test_login_url_authenticates_a_browser(page: Page) -> None:
    status, sentence = await read_error(page.ask("/services"))
    assert status == 401
    assert "`shoal dashboard`" in sentence
    await page.enter()
    async with page.ask("/services") as answer:
        assert answer.status == 200
    await page.enter()  # the same browser logs in again
    async with page.ask("/dashboard/session") as answer:
        assert (await answer.json())["server"] == "lab"


async def test_ticket_reuse_is_rejected_and_revokes_the_first_session(page: Page) -> None:
    await page.enter()
    async with ClientSession() as other:
        with pytest.raises(AssertionError, match="has expired or was already used"):
            await Page(str(page.address), other).enter()
    assert (await read_error(page.ask("/services")))[0] == 401


def test_ticket_expires() -> None:
    now = 0.0
    entrance = BrowserAuth(lambda: now)
    now = TICKET_LIFETIME + 1
    assert entrance.redeem_ticket(entrance.ticket) == ""
    assert not entrance.is_valid_session("")


async def test_static_files_have_security_and_cache_headers(page: Page) -> None:
    async with page.ask("/dashboard") as answer:
        assert str(answer.url.path) == "/dashboard/"
        assert await answer.read() == FILES["index.html"]
        assert "default-src 'none'; script-src 'self'" in answer.headers["Content-Security-Policy"]
        assert answer.headers["X-Frame-Options"] == "DENY"
    async with page.ask("/dashboard/assets/main-1a2b.js") as answer:
        assert answer.content_type == "text/javascript"
        assert "immutable" in answer.headers["Cache-Control"]


@pytest.mark.parametrize("path", ["..%2f..%2fetc/passwd", "%2e%2e/x", "/etc/passwd", "assets", "assets/"])
async def test_path_traversal_returns_404(page: Page, path: str) -> None:
    await page.enter()
    async with page.ask(f"/dashboard/{path}") as answer:
        assert answer.status == 404


@pytest.mark.parametrize("host", ["rebound.example", "127.0.0.1.rebound.example", "192.0.2.1"])
async def test_foreign_host_header_is_rejected(page: Page, host: str) -> None:
    for path in ("/dashboard/", "/services", str(page.address)):
        assert (await read_error(page.ask(path, headers={"Host": host})))[0] == 403


async def test_cross_origin_requests_are_rejected(page: Page) -> None:
    await page.enter()
    for headers in ({"Origin": "http://127.0.0.1:1"}, {"Sec-Fetch-Site": "same-site"}, {"Origin": "null"}):
        assert (await read_error(page.ask("/services", headers=headers)))[0] == 403


async def test_requests_are_proxied_without_browser_credentials(page: Page) -> None:
    await page.enter()
    path = "/v1.51/images/a%2Fb%20c/json?filters=%7B%22a%22%3A1%7D&status=409"
    given = {"X-Registry-Auth": "abc", "Origin": str(page.address.origin())}
    async with page.ask(path, "POST", data=b"body", headers=given) as answer:
        assert answer.status == 409
        assert answer.headers["X-Content-Type-Options"] == "nosniff"
        told = await answer.json()
    assert (told["method"], told["path"], told["body"]) == ("POST", path, "body")
    assert told["headers"]["x-registry-auth"] == "abc"
    assert not {"cookie", "origin", "authorization"} & told["headers"].keys()


async def test_deployment_gets_local_registry_credentials(page: Page) -> None:
    await page.enter()
    async with page.ask("/shoal/v1/cluster/stacks/shop?dry-run=1", "POST", json={"Project": {}}) as answer:
        told = await answer.json()
    assert told["path"].endswith("/shop?dry-run=1")
    assert json.loads(told["body"]) == {"Project": {}, "By": "shop"}
    assert told["headers"]["x-registry-config"] == "secret"
    status, _ = await read_error(page.ask("/shoal/v1/cluster/stacks/shop", "POST", data=b"["))
    assert status == 400


async def test_streaming_responses_are_not_buffered(page: Page) -> None:
    await page.enter()
    async with page.ask("/lines") as answer:
        assert await answer.content.readline() == b"first\n"


async def test_terminal_websocket_is_proxied_to_the_daemon(page: Page) -> None:
    with pytest.raises(WSServerHandshakeError):
        await page.session.ws_connect(page.address.join(URL("/dashboard/exec/one")))
    await page.enter()
    async with await page.socket("/dashboard/exec/one") as socket:
        await socket.send_bytes(b"ls\n")
        assert await socket.receive_bytes() == b"LS\n"
        await socket.send_bytes(b"exit")
        assert await socket.receive_bytes() == b"EXIT"
        assert (await socket.receive()).data == 1000
    with pytest.raises(WSServerHandshakeError):
        await (await page.socket("/dashboard/exec/none"))


async def test_unreachable_daemon_returns_503_with_its_address() -> None:
    async with TestServer(make_fake_daemon()) as there:
        port = there.port
    async with open_dashboard(port) as page:
        await page.enter()
        status, sentence = await read_error(page.ask("/services"))
    assert status == 503
    assert f"tcp://127.0.0.1:{port}" in sentence


async def test_port_in_use_error_suggests_another_port(page: Page) -> None:
    async with open_daemon_proxy(parse_daemon_address("unix:///nowhere")) as found:
        with pytest.raises(CliError, match="Choose another --port"):
            async with DashboardServer(found, BrowserAuth(), FILES, {"server": "lab"}, complete_deploy_request).open(
                page.address.port or 0
            ):
                pass
