"""Tests that `shoal dashboard` moves to another manager, with fake managers that go silent or drop connections."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
from aiohttp import ClientSession, WSMsgType, web
from aiohttp.test_utils import TestServer

from cli.api.address import Endpoint
from cli.api.errors import CliError, ConnectError
from cli.dashboard.auth import DashboardBrowserAuth
from cli.dashboard.failover import create_manager_selector
from cli.dashboard.proxy import open_daemon_proxy
from cli.dashboard.server import DashboardServer
from cli.endpoint import parse_daemon_address
from tests.unit.dashboard.page import FILES, Page, complete_deploy_request, read_error


class FakeManager:
    """Records all requests but pings. `/cut-power` makes it silent, and `/drop` closes the connection."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.requests: list[str] = []
        self.has_power = True
        self.is_manager = True
        app = web.Application()
        app.router.add_route("*", "/{path:.*}", self._handle)
        self.server = TestServer(app, handler_cancellation=True)

    @property
    def endpoint(self) -> Endpoint:
        return parse_daemon_address(f"tcp://127.0.0.1:{self.server.port}")

    async def _handle(self, request: web.Request) -> web.StreamResponse:
        if self.has_power and request.path != "/_ping":
            self.requests.append(f"{request.method} {request.path}")
        if request.path == "/cut-power":
            self.has_power = False
        if not self.has_power:
            await asyncio.Event().wait()
        if request.path == "/drop":
            request.transport.abort()
        if request.path == "/watch":
            socket = web.WebSocketResponse()
            await socket.prepare(request)
            await socket.send_str(self.name)
            await asyncio.Event().wait()
        return web.Response(text=self.name, status=200 if self.is_manager else 503)


@pytest.fixture(autouse=True)
def short_timeouts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cli.dashboard.failover.PING_INTERVAL", 0.01)
    monkeypatch.setattr("cli.dashboard.failover.MIN_CHECK_INTERVAL", 0)
    monkeypatch.setattr("cli.dashboard.daemon_link.PING_TIMEOUT", 0.1)


@asynccontextmanager
async def open_cluster() -> AsyncIterator[tuple[Page, FakeManager, FakeManager]]:
    first, second = FakeManager("first"), FakeManager("second")

    def select() -> Endpoint:
        for manager in (first, second):
            if manager.has_power and manager.is_manager:
                return manager.endpoint
        raise ConnectError("none of the context's managers responds")

    async with first.server, second.server, open_daemon_proxy(first.endpoint, select) as proxy:
        server = DashboardServer(proxy, DashboardBrowserAuth(), FILES, {}, complete_deploy_request)
        async with server.listen() as address, ClientSession() as session, asyncio.timeout(60):
            page = Page(address, session)
            await page.log_in()
            yield page, first, second


async def read_text(page: Page, path: str, method: str = "GET") -> str:
    async with page.send_request(path, method) as response:
        return await response.text()


@pytest.mark.parametrize("method", ["GET", "POST", "DELETE"])
async def test_request_after_a_power_cut_reaches_the_next_manager(method: str) -> None:
    async with open_cluster() as (page, first, second):
        assert await read_text(page, "/nodes") == "first"
        first.has_power = False
        assert await read_text(page, "/nodes", method) == "second"
        assert second.requests == [f"{method} /nodes"]


@pytest.mark.parametrize("method", ["POST", "PUT", "DELETE"])
@pytest.mark.parametrize("path", ["/cut-power", "/drop"])
async def test_write_that_may_have_arrived_is_not_repeated(method: str, path: str) -> None:
    async with open_cluster() as (page, first, second):
        status, message = await read_error(page.send_request(path, method))
        assert status == 503
        assert "The outcome is unknown" in message
        assert (first.requests, second.requests) == ([f"{method} {path}"], [])


async def test_write_that_was_never_sent_has_a_known_outcome() -> None:
    async with open_cluster() as (page, first, second):
        first.has_power = second.has_power = False
        await first.server.close()
        _, message = await read_error(page.send_request("/nodes", "POST"))
        assert "is unreachable" in message


async def test_stream_of_a_silent_manager_ends_abnormally() -> None:
    async with open_cluster() as (page, first, _):
        async with await page.open_websocket("/watch") as socket:
            assert await socket.receive_str() == "first"
            first.has_power = False
            assert (await socket.receive()).type in (WSMsgType.CLOSED, WSMsgType.ERROR)
        async with await page.open_websocket("/watch") as socket:
            assert await socket.receive_str() == "second"


async def test_demoted_manager_is_left_without_repeating_its_request() -> None:
    async with open_cluster() as (page, first, second):
        first.is_manager = False
        assert await read_text(page, "/services/create", "POST") == "first"
        assert await read_text(page, "/nodes") == "second"
        assert second.requests == ["GET /nodes"]


def test_context_that_now_names_another_cluster_is_not_followed(monkeypatch: pytest.MonkeyPatch) -> None:
    class Context:
        def __init__(self, cluster_id: str) -> None:
            self.cluster_id = cluster_id

    contexts = iter([Context("staging"), Context("production")])
    monkeypatch.setattr("cli.dashboard.failover.load_pinned_context", lambda _: next(contexts))
    monkeypatch.setattr("cli.dashboard.failover.context_address_parser", lambda _: parse_daemon_address)
    select = create_manager_selector("ops", parse_daemon_address("tcp://127.0.0.1:9"))
    with pytest.raises(CliError, match="no longer leads to this cluster"):
        select()
