"""Tests routes and their certificates, in Chromium on a real node with an ACME server."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from tests.dashboard.live_node import button, open_route, running_node
from tests.harness.daemon import Daemon
from tests.harness.machine import run
from tests.harness.pebble import Pebble, pebble
from tests.harness.services import WEB, Services
from tests.harness.wait import until

INITIAL_ROUTE = "web"  # opened by the `page` fixture
PATH = "/shoal/v1/cluster/web"
HOST = "shop.example.com"


@pytest.fixture(scope="module")
def node() -> Iterator[tuple[Daemon, Services]]:
    with running_node() as started:
        yield started


@pytest.fixture(scope="module")
def shoald(node: tuple[Daemon, Services]) -> Daemon:
    return node[0]


@pytest.fixture(autouse=True)
def remove_services(node: tuple[Daemon, Services]) -> Iterator[None]:
    """Remove a test's services afterwards, and wait until the proxy has released its port."""
    yield
    shoald, services = node
    services.remove_all()
    until(lambda: not run(*shoald.inside("ss", "-Hltn", "sport = :443")), "port 443 is free")


@pytest.fixture
def acme_server(shoald: Daemon, tmp_path: Path) -> Iterator[Pebble]:
    with pebble(tmp_path, prefix=tuple(shoald.inside())) as running:
        yield running


def send_requests(shoald: Daemon) -> None:
    """Send 20 HTTPS requests to the route."""
    command = ["curl", "-sk", "--max-time", "10", "--connect-to", "::127.0.0.1:", *[f"https://{HOST}/"] * 20]
    subprocess.run(shoald.inside(*command), stdout=subprocess.DEVNULL, check=False)


def test_route_shows_certificate_and_traffic_and_can_be_renewed(
    node: tuple[Daemon, Services], acme_server: Pebble, page: Page
) -> None:
    shoald, services = node
    expect(page.get_by_text("No domains yet")).to_be_visible()
    button(page, "Certificates and proxies").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Certificate authority (ACME directory URL)").fill(acme_server.directory)
    dialog.get_by_label("CA root certificates").fill(acme_server.roots)
    dialog.get_by_label("Trusted proxy networks").fill("10.1.0.0/99")
    button(dialog, "Save").click()
    expect(dialog.get_by_text("invalid network '10.1.0.0/99'")).to_be_visible()
    dialog.get_by_label("Trusted proxy networks").fill("10.1.0.0/16")
    button(dialog, "Save").click()
    expect(dialog).to_be_hidden()
    assert shoald.call_api(f"{PATH}/settings")["Trusted"] == ["10.1.0.0/16"]

    services.create_through_api({"Command": [*WEB]}, Name="shop", Web=[{"Host": HOST, "Port": 80, "Rate": "100/s"}])
    row = page.get_by_role("table", name="Domains").locator("tbody tr").first
    expect(row).to_contain_text("healthy")
    expect(row).to_contain_text("Pebble Intermediate")
    expect(row).to_contain_text("rate: 100/s")
    row.get_by_role("link", name=HOST, exact=True).click()
    expect(page.locator("h1")).to_have_text(HOST)
    expect(page.get_by_role("link", name="Open", exact=True)).to_have_attribute("href", f"https://{HOST}")
    expect(page.get_by_role("table", name="Tasks")).to_contain_text("shop.1")

    requests = page.get_by_role("img", name="Requests: ")

    def shows_request_rate() -> bool:
        send_requests(shoald)
        return (requests.get_attribute("aria-label") or "").endswith(("/s", "/min"))

    until(shows_request_rate, "the page shows requests")
    page.reload()
    expect(page.get_by_role("img", name="Median latency: ")).to_be_visible()
    assert any(point["P50"] for point in shoald.call_api(f"{PATH}/history?route={HOST}")["Points"])

    (before,) = shoald.call_api(PATH)
    button(page, "Renew certificate").click()
    expect(page.get_by_text(f"Requested a new certificate for {HOST}.")).to_be_visible()
    until(lambda: shoald.call_api(PATH)[0]["Until"] != before["Until"], "the certificate is renewed")

    page.get_by_role("link", name="shop", exact=True).click()
    expect(page.locator("h1")).to_have_text("shop")
    page.get_by_role("region", name="Domains").get_by_role("link", name=HOST).click()
    expect(page.locator("h1")).to_have_text(HOST)


def test_proxy_port_conflict_is_shown_until_resolved(node: tuple[Daemon, Services], page: Page) -> None:
    """The page shows the conflict and its remedy without a reload."""
    shoald, services = node
    script = "import http.server as h; h.HTTPServer(('127.0.0.1', 443), h.BaseHTTPRequestHandler).serve_forever()"
    conflicting_server = subprocess.Popen(shoald.inside("python3", "-c", script), stderr=subprocess.DEVNULL)
    try:
        until(lambda: "127.0.0.1:443" in run(*shoald.inside("ss", "-Hltn")), "the other server listens on port 443")
        services.create_through_api({"Command": [*WEB]}, Name="plain", Web=[{"Host": HOST, "Port": 80, "TLS": "off"}])
        open_route(page, "web")
        notice = page.locator(".notice")
        expect(notice).to_contain_text("443")
        expect(notice).to_contain_text("point DNS only at other nodes")
    finally:
        conflicting_server.kill()
        conflicting_server.wait()
    expect(notice).to_have_count(0)
