"""Tests the events, images and doctor pages, in Chromium on a real node."""

import json
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from tests.dashboard.live_node import PHONE, button, open_route, running_node, select_by_label
from tests.harness.daemon import Daemon
from tests.harness.machine import run
from tests.harness.services import Services
from tests.harness.warm import without_network_repair

INITIAL_ROUTE = ""  # the fixture `page` starts at the overview
REGISTRY = "127.0.0.1:5000"
ROUTES = ("logs", "terminal", "events", "events?by=user", "deploy", "images", "images/team%2Fapp", "network")
CONTRAST_SCRIPT = (Path(__file__).parent / "contrast.js").read_text()


@pytest.fixture(scope="module")
def shoald() -> Iterator[Daemon]:
    with without_network_repair(), running_node("--registry", REGISTRY) as (daemon, services):
        for tag in ("1.0", "2.0"):
            daemon.docker("tag", "busybox", f"{REGISTRY}/team/app:{tag}")
            daemon.docker("push", "--quiet", f"{REGISTRY}/team/app:{tag}")
        services.create("web", "--publish", "8080:80", command=("httpd", "-f"))  # creates the ingress bridge
        services.until_running("web", 1)
        yield daemon


def test_events_update_live_and_are_searchable(shoald: Daemon, page: Page) -> None:
    open_route(page, "events")
    rows = page.get_by_role("table", name="Events").locator("tbody tr")
    expect(rows.filter(has_text="service create")).to_contain_text("web")
    shoald.docker("service", "update", "--detach", "--replicas", "2", "web")
    expect(rows.filter(has_text="replicas 1 → 2")).to_be_visible()
    page.get_by_label("Search events").fill("replicas web")
    expect(rows).to_have_count(1)
    rows.get_by_role("button").click()
    expect(page.get_by_role("dialog")).to_contain_text("replicas.new")
    page.keyboard.press("Escape")
    expect(page.get_by_role("dialog")).to_have_count(0)
    page.get_by_label("Search events").fill("")
    select_by_label(page, "Kind", "image")
    expect(rows.filter(has_text="service")).to_have_count(0)
    expect(rows.first).to_be_visible()
    with closing(Services(shoald)) as services:
        services.until_running("web", 2)  # a task that is still starting would change the network during the next test


def test_audit_log_shows_user_and_change(shoald: Daemon, page: Page) -> None:
    open_route(page, "events")
    button(page, "Audit log").click()
    rows = page.get_by_role("table", name="Events").locator("tbody tr")
    expect(rows.filter(has_text="create service web")).to_contain_text("root@")
    shoald.docker("service", "update", "--detach", "--label-add", "a=<b>b</b>", "web")
    expect(rows.filter(has_text="Labels")).to_be_visible()


def test_registry_tags_can_be_listed_removed_and_pruned(shoald: Daemon, page: Page) -> None:
    open_route(page, "images")
    page.get_by_role("link", name="team/app").click()
    rows = page.get_by_role("table", name="Tags").locator("tbody tr")
    expect(rows).to_have_count(2)
    button(page, "Remove 1.0").click()
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text("No service uses this tag.")
    dialog.get_by_role("button", name="Remove").click()
    expect(rows).to_have_count(1)
    tags = json.loads(shoald.curl("/shoal/v1/registry/tags?repository=team/app"))
    assert [tag["tag"] for tag in tags] == ["2.0"]
    page.get_by_role("main").get_by_role("link", name="Images").click()
    button(page, "Prune").click()
    dialog.get_by_role("checkbox").check()
    dialog.get_by_role("button", name="Remove").click()
    expect(page.get_by_text("Removed 0 images and 0 layers")).to_be_visible()  # recently pushed content is kept


def test_doctor_finds_and_repairs_downed_bridge(shoald: Daemon, page: Page) -> None:
    bridge = shoald.docker("network", "ls", "-qf", "name=ingress", "--no-trunc").strip()[:12]
    run("ip", "-n", shoald.netns, "link", "set", f"br-{bridge}", "down")
    open_route(page, "network")
    broken = page.locator(".doctor-list li.error")
    expect(broken.first).to_contain_text("Suggested fix: run shoal doctor --repair")
    expect(page.locator(".doctor-list li").first).to_have_class("error")
    page.get_by_label("Network checks only").check()
    expect(page.locator(".doctor-list li")).to_have_count(broken.count())
    button(page, "Repair").click()
    page.get_by_role("dialog").get_by_role("button", name="Repair").click()
    expect(page.locator(".doctor-list li.repaired").first).to_be_visible()
    expect(broken).to_have_count(0)


@pytest.mark.parametrize("scheme", ["light", "dark"])
def test_pages_fit_phone_width_and_have_enough_contrast(page: Page, scheme: str) -> None:
    page.emulate_media(color_scheme=scheme)
    page.set_viewport_size(PHONE)
    for route in ROUTES:
        open_route(page, route)
        page.wait_for_timeout(300)
        assert page.evaluate("() => document.documentElement.scrollWidth <= innerWidth"), route
        assert page.evaluate(CONTRAST_SCRIPT) == [], route
