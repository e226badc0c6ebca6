"""Closes a connection between a write and its response, after which Chromium silently sends the write again."""

import select
import shutil
import socket
import socketserver
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from playwright.sync_api import Browser, Page, expect

from tests.dashboard.browser import CHROMIUM_FLAGS, PageOpener, checked_pages
from tests.dashboard.live_node import button, dashboard_url, open_route
from tests.harness.daemon import Daemon, daemon
from tests.harness.dashboard_domain import dashboard_domain

LARGE = 100_000  # bytes; the relay recognizes the write by its size, also if it is encrypted


class LossyRelay(socketserver.ThreadingTCPServer):
    """Relays connections, and closes the first that has sent a large request instead of relaying its response."""

    def __init__(self, connect: Callable[[], socket.socket]) -> None:
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        self.address = f"127.0.0.1:{self.server_address[1]}"
        self.has_dropped_response = False
        self.is_closing = False
        self._connect = connect

    def finish_request(self, client: socket.socket, _: object) -> None:
        request_size = 0
        with suppress(OSError), self._connect() as server:
            while not self.is_closing:
                for source in select.select([client, server], [], [], 0.1)[0]:
                    data = source.recv(1 << 16)
                    if not data:
                        return
                    if source is client:
                        request_size += len(data)
                        server.sendall(data)
                        continue

                    if request_size > LARGE and not self.has_dropped_response:
                        self.has_dropped_response = True
                        return
                    request_size = 0
                    client.sendall(data)


@contextmanager
def lossy_relay(connect: Callable[[], socket.socket]) -> Iterator[LossyRelay]:
    with LossyRelay(connect) as relay:
        threading.Thread(target=relay.serve_forever).start()
        try:
            yield relay
        finally:
            relay.is_closing = True
            relay.shutdown()


@pytest.fixture(scope="module")
def shoald() -> Iterator[Daemon]:
    with daemon() as node:
        node.docker("swarm", "init", "--advertise-addr", node.address)
        yield node


def check_write_is_not_repeated(page: Page, shoald: Daemon, relay: LossyRelay, name: str) -> None:
    expect(page.locator("main h1")).to_be_visible()
    open_route(page, "secrets")
    button(page, "Create").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Name").fill(name)
    dialog.locator("input[type=file]").set_input_files({"name": name, "mimeType": "text/plain", "buffer": b"x" * LARGE})
    button(dialog, "Create").click()

    error = dialog.locator(".error-text:not(:empty)")
    expect(error).to_be_visible()
    assert relay.has_dropped_response
    # Only the server's response to a resent write has this text. A second execution would find that the name is taken.
    assert "The connection was lost. The outcome is unknown" in error.inner_text()
    assert name in shoald.docker("secret", "ls")

    dialog.get_by_label("Name").fill(f"{name}-2")
    button(dialog, "Create").click()
    expect(page.locator(".toast")).to_contain_text(f"Created {name}-2.")


def test_write_at_the_domain_is_executed_once(browser: Browser, shoald: Daemon, tmp_path: Path) -> None:
    token = shoald.call_api("/shoal/v1/cluster/users", "POST", body={"Name": "ann", "Role": "admin"})["Token"]
    with dashboard_domain(shoald, tmp_path) as client, lossy_relay(client.connect_tcp) as relay:
        flags = [*CHROMIUM_FLAGS, "--no-proxy-server", *client.through(relay.address).browser_arguments]
        outside = browser.browser_type.launch(executable_path=shutil.which("chromium"), args=flags)
        with closing(outside), checked_pages(outside) as visit:
            page = visit(client.url)
            page.get_by_label("Access token").fill(token)
            button(page, "Log in").click()
            expect(page.locator("nav").first).to_be_attached()
            check_write_is_not_repeated(page, shoald, relay, "at-domain")


def test_write_through_a_forwarded_port_is_executed_once(visit: PageOpener, shoald: Daemon) -> None:
    with dashboard_url(shoald.url) as url:
        address = urlsplit(url)
        with lossy_relay(lambda: socket.create_connection((address.hostname, address.port))) as relay:
            page = visit(url.replace(address.netloc, relay.address))
            check_write_is_not_repeated(page, shoald, relay, "forwarded")


def test_login_url_replaces_the_session_of_an_earlier_run(visit: PageOpener, shoald: Daemon) -> None:
    with dashboard_url(shoald.url) as url:
        page = visit(url.partition("#")[0])
        expect(page.get_by_label("Access token")).to_be_visible()
        page.evaluate("localStorage.setItem('shoal.token', 'ended')")
        page.goto(url)
        expect(page.locator("nav").first).to_be_attached()
