"""Tests the webhook's panel on the page of a followed stack, in Chromium on a real node."""

from collections.abc import Iterator

import pytest
from playwright.sync_api import Page, expect

from tests.dashboard.form_actions import CLOSED_PORT, CLUSTER, REPOSITORY
from tests.dashboard.live_node import PHONE, button, running_node
from tests.harness.daemon import Daemon

INITIAL_ROUTE = "stacks/site"  # opened by the `page` fixture
URL = "https://dash.example.com/hooks/site"


@pytest.fixture(scope="module")
def shoald() -> Iterator[Daemon]:
    with running_node() as (daemon, _):
        daemon.docker("swarm", "init", "--advertise-addr", daemon.address)
        daemon.call_api(f"{CLUSTER}/web/settings", "POST", body={"Directory": f"https://{CLOSED_PORT}/directory"})
        daemon.call_api(f"{CLUSTER}/stacks/site/follow", "POST", body={"URL": REPOSITORY})
        yield daemon


def issue_secret(page: Page, action: str) -> str:
    button(page, action).click()
    dialog = page.get_by_role("dialog")
    button(dialog, action).click()
    expect(dialog.get_by_role("group", name="URL")).to_contain_text(URL)
    secret = dialog.get_by_role("group", name="Secret").locator("pre").inner_text()
    button(dialog, "I have saved the secret").click()
    return secret


def test_admin_creates_a_webhook_replaces_its_secret_and_removes_it(page: Page, shoald: Daemon) -> None:
    page.set_viewport_size(PHONE)
    panel = page.get_by_role("region", name="Webhook")
    expect(panel).to_contain_text("It needs a domain")
    shoald.call_api(f"{CLUSTER}/dashboard", "POST", body={"Hostname": "dash.example.com"})

    secret = issue_secret(page, "Create webhook")
    expect(panel).to_contain_text(URL)
    assert secret not in page.content()
    assert issue_secret(page, "Replace secret") != secret

    button(panel, "Remove webhook").click()
    button(page.get_by_role("dialog"), "Remove webhook").click()
    expect(button(panel, "Create webhook")).to_be_visible()
    assert not shoald.call_api(f"{CLUSTER}/stacks/site/follow/webhook")["Exists"]
