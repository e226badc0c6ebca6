"""Tests stopping and starting stacks, restoring backups and disk usage, in Chromium on a real node."""

import re
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from tests.dashboard.live_node import button, consent_checkbox, open_route, running_node
from tests.harness.daemon import Daemon
from tests.harness.wait import until

INITIAL_ROUTE = "stacks/shop"  # opened by the `page` fixture
# web ignores SIGTERM, so it would exit after db if both were stopped together.
COMPOSE_FILE = """services:
  db: {image: busybox, command: sleep 100000, init: true, volumes: [data:/data]}
  web: {image: busybox, command: sleep 100000, stop_grace_period: 2s, depends_on: [db]}
  seed: {image: busybox, command: touch /data/seeded, volumes: [data:/data]}
volumes:
  data:
"""


def shoal(shoald: Daemon, *arguments: str) -> str:
    result = shoald.shoal(*arguments)
    assert result.returncode == 0, result.stderr
    return result.stdout


def note_file(shoald: Daemon, volume: str) -> Path:
    return Path(shoald.call_api(f"/volumes/{volume}")["Mountpoint"], "note")


def running_container(shoald: Daemon, service: str) -> str:
    return shoald.docker("ps", "-qf", f"label=com.docker.swarm.service.name={service}").strip()


def expect_stack_running(page: Page) -> None:
    open_route(page, "stacks/shop")
    expect(page.get_by_role("row").filter(has_text="running")).to_have_count(2)
    expect(page.get_by_role("row").filter(has_text="complete")).to_have_count(1)


@pytest.fixture(scope="module")
def shoald() -> Iterator[Daemon]:
    """Run a stack whose volume has two backups."""
    with running_node() as (daemon, _):
        file = daemon.directory / "compose.yaml"
        file.write_text(COMPOSE_FILE)
        shoal(daemon, "up", "-d", "-f", str(file), "-p", "shop")
        shoal(daemon, "wait", "shop_seed")
        shoal(daemon, "volume", "target", "add", "spare", str(daemon.directory / "backups"))
        for text in ("first", "second"):
            note_file(daemon, "shop_data").write_text(text)
            shoal(daemon, "volume", "backup", "shop_data", "--to", "spare")
        yield daemon


def open_oldest_backup(page: Page, route: str = "volumes/shop_data") -> None:
    open_route(page, route)
    buttons = page.get_by_role("row").filter(has_not_text="scratch").get_by_role("button", name="Restore")
    expect(buttons).to_have_count(2)
    buttons.last.click()


def test_stack_stops_in_dependency_order_and_starts_again(page: Page, shoald: Daemon) -> None:
    expect_stack_running(page)
    containers = [running_container(shoald, name) for name in ("shop_web", "shop_db")]
    button(page, "Stop").click()
    page.get_by_role("dialog").get_by_role("button", name="Stop").click()
    expect(page.get_by_text("Stopped shop.")).to_be_visible()

    assert shoald.docker("ps", "-q").strip() == ""
    exit_times = shoald.docker("inspect", "-f", "{{.State.FinishedAt}}", *containers).split()
    web_exit, db_exit = map(datetime.fromisoformat, exit_times)
    assert web_exit < db_exit

    expect(button(page, "Stop")).to_have_count(0)
    button(page, "Start").click()
    expect_stack_running(page)


def test_restore_replaces_the_data_and_keeps_the_previous_data(page: Page, shoald: Daemon) -> None:
    expect_stack_running(page)
    note_file(shoald, "shop_data").write_text("current")
    seed_tasks = shoald.docker("service", "ps", "-q", "shop_seed")
    open_oldest_backup(page)
    expect(page.get_by_role("dialog")).to_contain_text("This replaces all data in shop_data")
    expect(page.get_by_role("dialog")).to_contain_text("then start again: shop_db.")
    button(page, "Replace data").click()
    expect(page.get_by_text("Restored shop_data.")).to_be_visible()

    expect_stack_running(page)
    assert shoal(shoald, "exec", "shop_db", "cat", "/data/note") == "first"
    assert note_file(shoald, "shop_data.before-1").read_text() == "current"
    assert shoald.docker("service", "ps", "-q", "shop_seed") == seed_tasks


def test_unreadable_backup_leaves_the_service_running_with_its_data(page: Page, shoald: Daemon) -> None:
    expect_stack_running(page)
    note_file(shoald, "shop_data").write_text("current")
    open_oldest_backup(page)
    moved = (shoald.directory / "backups").rename(shoald.directory / "unplugged")
    try:
        button(page, "Replace data").click()
        expect(page.get_by_text("Failed to restore shop_data")).to_be_visible()
    finally:
        moved.rename(shoald.directory / "backups")

    expect_stack_running(page)
    assert shoal(shoald, "exec", "shop_db", "cat", "/data/note") == "current"


def test_backup_that_may_not_fit_needs_a_second_confirmation(page: Page, shoald: Daemon) -> None:
    plan = {"Warnings": ["the backup may not fit"], "MayNotFit": True}
    page.route("**/restore/plan", lambda route: route.fulfill(json=plan))
    open_oldest_backup(page)
    page.get_by_label("Restore into a new volume").check()
    page.get_by_role("dialog").get_by_label("Name").fill("large")
    page.get_by_role("dialog").get_by_role("button", name="Restore").click()
    expect(page.get_by_role("dialog")).to_contain_text("the backup may not fit")
    assert "large" not in shoald.docker("volume", "ls", "-q")

    page.get_by_label("Use the disk space that is reserved for applications").check()
    with page.expect_request("**/volumes/restore") as sent:
        button(page.get_by_role("dialog"), "Restore").click()
    assert sent.value.post_data_json["UseReserve"]
    expect(page.get_by_text("Restored large.")).to_be_visible()
    shoald.docker("volume", "rm", "large")
    page.unroute("**/restore/plan")  # the page is shared with the next tests


@pytest.mark.parametrize("reason", [{"MayNotFit": True}, {"MissedBackup": "a harm"}], ids=["space", "older"])
def test_harmful_restore_in_place_needs_consent(page: Page, reason: dict[str, object]) -> None:
    page.route("**/restore/plan", lambda route: route.fulfill(json={"Warnings": ["a harm"], **reason}))
    open_oldest_backup(page)
    button(page, "Replace data").click()
    expect(page.get_by_text("a harm")).to_have_count(1)
    expect(button(page, "Replace data")).to_be_disabled()
    consent_checkbox(page).check()
    expect(button(page, "Replace data")).to_be_enabled()
    page.unroute("**/restore/plan")


def test_restore_into_a_new_volume_stops_nothing(page: Page, shoald: Daemon) -> None:
    expect_stack_running(page)
    container = running_container(shoald, "shop_db")
    open_oldest_backup(page, "backups")
    page.get_by_label("Restore into a new volume").press("Enter")  # must not confirm
    page.get_by_label("Restore into a new volume").check()
    button(page, "Restore").click()
    expect(page.get_by_text("Restored shop_data-restored.")).to_be_visible()

    assert note_file(shoald, "shop_data-restored").read_text() == "first"
    assert running_container(shoald, "shop_db") == container


def test_removed_volume_is_restored_and_disk_usage_is_shown(page: Page, shoald: Daemon) -> None:
    shoald.docker("volume", "create", "scratch")
    note_file(shoald, "scratch").write_bytes(b"x" * (3 << 20))
    shoal(shoald, "volume", "backup", "scratch", "--to", "spare")
    shoald.docker("volume", "rm", "scratch")
    until(lambda: "scratch" not in shoald.curl("/shoal/v1/cluster/volumes"), "the manager notices the removal")
    open_route(page, "backups")
    row = page.get_by_role("row").filter(has_text="scratch")
    row.get_by_role("button", name="Restore").click()
    button(page, "Restore").click()
    expect(page.get_by_text("Restored scratch.")).to_be_visible()

    open_route(page, "volumes")
    expect(row).to_contain_text("3 MiB")
    open_route(page, "nodes")
    expect(page.get_by_role("table", name="Nodes")).to_contain_text(re.compile(r"\d+%[\d.]+ .iB free"))
