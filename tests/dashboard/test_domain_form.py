"""Sets the dashboard's domain with its form, on a single node with a real ACME server."""

from collections.abc import Iterator

import pytest
from playwright.sync_api import Page, expect

from tests.dashboard.live_node import button
from tests.harness.daemon import Daemon, daemon
from tests.harness.pebble import Pebble, pebble

INITIAL_ROUTE = "users"
DOMAIN_PATH = "/shoal/v1/cluster/dashboard"
HOST = "shoal.example.com"


@pytest.fixture(scope="module")
def shoald() -> Iterator[Daemon]:
    with daemon() as node:
        yield node


@pytest.fixture(scope="module", autouse=True)
def ca(shoald: Daemon, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pebble]:
    directory = tmp_path_factory.mktemp("pebble")
    with pebble(directory, prefix=tuple(shoald.inside())) as server:
        roots = directory / "roots.pem"
        roots.write_text(server.roots)
        assert shoald.shoal("web", "update", "--acme", server.directory, "--acme-roots", str(roots)).returncode == 0
        yield server


@pytest.mark.parametrize("width", [390, 1280])
def test_form_enables_changes_and_disables_the_domain(page: Page, shoald: Daemon, width: int) -> None:
    page.set_viewport_size({"width": width, "height": 800})
    section = page.get_by_role("region", name="Dashboard domain")
    dialog = page.get_by_role("dialog")
    allow = dialog.get_by_label("Allowed networks")

    button(page, "Set a domain").click()
    dialog.get_by_label("Hostname").fill(HOST)
    allow.fill("office")
    button(page, "Enable").click()
    expect(allow.locator("..").get_by_role("alert")).to_contain_text("invalid network 'office'")
    allow.fill("203.0.113.0/24, 198.51.100.7")
    expect(dialog).to_contain_text(f"shoal cluster dashboard enable {HOST} --allow 203.0.113.0/24 --allow 198.51.100.7")
    button(page, "Enable").click()
    expect(section).to_contain_text("Ready")
    expect(section).to_contain_text("203.0.113.0/24, 198.51.100.7/32")
    assert page.evaluate("document.documentElement.scrollWidth") <= width

    button(page, "Change domain").click()
    allow.fill("")
    button(page, "Change").click()
    expect(section).to_contain_text("Any address")

    button(page, "Replace key").click()
    dialog.get_by_role("button", name="Replace key").click()
    expect(page.get_by_text("The old key is no longer served.")).to_be_visible()

    button(page, "Disable domain").click()
    button(page, "Disable").click()
    expect(button(page, "Set a domain")).to_be_visible()
    assert not shoald.call_api(DOMAIN_PATH)["IsEnabled"]


def test_failed_order_shows_its_cause_and_can_be_retried(page: Page, shoald: Daemon, ca: Pebble) -> None:
    page.set_viewport_size({"width": 390, "height": 800})
    section = page.get_by_role("region", name="Dashboard domain")
    ca.configure_dns("set-servfail", host="late.example.com")
    shoald.call_api(DOMAIN_PATH, "POST", body={"Hostname": "late.example.com"})
    expect(section).to_contain_text("the next attempt is at")
    assert page.evaluate("document.documentElement.scrollWidth") <= 390

    ca.configure_dns("clear-servfail", host="late.example.com")
    button(page, "Retry certificate").click()
    expect(section).to_contain_text("Ready")
    shoald.call_api(DOMAIN_PATH, "DELETE")
