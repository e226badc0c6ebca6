"""Provides fixtures that open the dashboard in Chromium, against a mock server or real nodes."""

import asyncio
import socket
import threading
from collections.abc import Callable, Iterator
from functools import partial

import pytest
from aiohttp import web
from playwright.sync_api import Browser, Page, expect

from tests.dashboard.browser import PageOpener, checked_pages, chromium
from tests.dashboard.live_node import DESKTOP, open_dashboard, open_route
from tests.dashboard.mock import DASHBOARD_DIST, MockDashboardServer, generate_cluster
from tests.dashboard.two_nodes import SignIn, TwoNodes, running_two_nodes
from tests.harness.daemon import Daemon
from tests.harness.rerun import can_be_rerun

expect.set_options(timeout=90_000)  # long enough for a busy machine


def pytest_itemcollected(item: pytest.Function) -> None:
    if "browser" in item.fixturenames and can_be_rerun(item):
        item.add_marker(pytest.mark.rerun(reason="depends on Chromium's timing"))


@pytest.fixture(scope="session")
def browser() -> Iterator[Browser]:
    assert (DASHBOARD_DIST / "index.html").exists(), "the dashboard is not built: run `make dashboard`"
    with chromium() as instance:
        yield instance


@pytest.fixture
def visit(browser: Browser) -> Iterator[PageOpener]:
    with checked_pages(browser) as opener:
        yield opener


@pytest.fixture(scope="module")
def shared_page(shoald: Daemon, browser: Browser) -> Iterator[Page]:
    """Open `shoal dashboard` for the module's node."""
    with open_dashboard(browser, shoald) as dashboard:
        yield dashboard


@pytest.fixture
def page(shared_page: Page, request: pytest.FixtureRequest) -> Page:
    """Reset the shared page and reload it at the route in the test module's INITIAL_ROUTE."""
    shared_page.set_viewport_size(DESKTOP)
    shared_page.emulate_media(color_scheme="light")
    open_route(shared_page, request.module.INITIAL_ROUTE, fresh=True)
    return shared_page


@pytest.fixture(scope="module")
def two_nodes(browser: Browser, tmp_path_factory: pytest.TempPathFactory) -> Iterator[TwoNodes]:
    with running_two_nodes(browser, tmp_path_factory.mktemp("two-nodes")) as nodes:
        yield nodes


@pytest.fixture
def sign_in(two_nodes: TwoNodes) -> Iterator[SignIn]:
    """Provide a function that opens the dashboard of `two_nodes` as a user. The pages close after the test."""
    with checked_pages(two_nodes.browser) as opener:
        yield partial(two_nodes.sign_in, opener)


class MockServerThread:
    """Runs a mock server in a separate thread.

    It accepts connections itself, so that `stop` can close them all. asyncio's server leaks the socket of a client that
    connects during shutdown or has unread data, and the ResourceWarning then fails a later test.
    """

    def __init__(self, mock: MockDashboardServer) -> None:
        self.mock = mock
        self.loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self.loop.run_forever)
        self._thread.start()
        self._runner: web.AppRunner | None = None
        self._connections: list[asyncio.Task] = []
        self.port = 0
        self.start()

    @property
    def address(self) -> str:
        return f"http://127.0.0.1:{self.port}/dashboard/"

    def _wait(self, coroutine) -> None:
        asyncio.run_coroutine_threadsafe(coroutine, self.loop).result(60)

    def start(self) -> None:
        self._wait(self._start())

    async def _start(self) -> None:
        self._runner = web.AppRunner(self.mock.app(), shutdown_timeout=1, handler_cancellation=True)
        await self._runner.setup()
        self._listener = socket.create_server(("127.0.0.1", self.port))
        self.port = self._listener.getsockname()[1]
        self.loop.add_reader(self._listener, self._accept)

    def _accept(self) -> None:
        client, _ = self._listener.accept()
        connecting = self.loop.connect_accepted_socket(self._runner.server, client)
        self._connections.append(self.loop.create_task(connecting))

    def stop(self) -> None:
        if self._runner:
            self._wait(self._stop())
            self._runner = None

    async def _stop(self) -> None:
        self.loop.remove_reader(self._listener)
        self._listener.close()
        connections = await asyncio.gather(*self._connections)
        await self._runner.cleanup()

        for transport, _ in connections:
            if transport.get_extra_info("socket").fileno() != -1:
                transport.abort()
        await asyncio.sleep(0)  # transports close their sockets in the next iteration

        # aiohttp does not wait for the handlers that it cancels.
        await asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()}, return_exceptions=True)

    def run_in_loop(self, action: Callable[[], object]) -> None:
        """Run `action` on the server's event loop."""

        async def run() -> None:
            action()

        self._wait(run())

    def close(self) -> None:
        self.stop()
        self.loop.call_soon_threadsafe(self.loop.stop)
        self._thread.join()
        self.loop.close()


@pytest.fixture
def serve() -> Iterator[Callable[..., MockServerThread]]:
    """Provide a function that serves a generated cluster with the given number of tasks."""
    servers: list[MockServerThread] = []

    def start(tasks: int, **options: object) -> MockServerThread:
        server = MockServerThread(MockDashboardServer(generate_cluster(tasks, **options)))
        servers.append(server)
        return server

    yield start
    for server in servers:
        server.close()
