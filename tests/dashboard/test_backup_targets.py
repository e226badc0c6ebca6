"""Tests adding a backup target and scheduling cluster backups, in Chromium on a real manager."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Locator, Page, expect

from common.model import SECOND
from common.protocol.cluster_recovery import BACKUP_SCHEDULE_PATH
from tests.dashboard.live_node import PHONE, button
from tests.harness.daemon import Daemon, daemon

INITIAL_ROUTE = "targets"  # opened by the `page` fixture


def output_of(shoald: Daemon, *arguments: str | Path) -> str:
    result = shoald.shoal(*map(str, arguments))
    assert result.returncode == 0, result.stderr
    return result.stdout


@pytest.fixture(scope="module")
def shoald() -> Iterator[Daemon]:
    with daemon() as node:
        output_of(node, "volume", "target", "add", "earlier", node.directory / "earlier")
        node.docker("swarm", "init", "--advertise-addr", node.address)
        output_of(node, "volume", "target", "add", "spare", node.directory / "spare")
        yield node


def textbox(page: Page, label: str) -> Locator:
    return page.get_by_role("dialog").get_by_label(label, exact=True)


def expect_rejected(page: Page, label: str, text: str, message: str) -> None:
    """Submit the form with `text` in one field, check that field's error, and put its value back."""
    control = textbox(page, label)
    original = control.input_value()
    control.fill(text)
    page.locator("dialog button.primary").click()
    expect(control.locator("..").get_by_role("alert")).to_contain_text(message)
    expect(control).to_be_focused()
    expect(control).to_have_value(text)
    control.fill(original)


def test_key_of_a_new_target_must_be_saved_and_restores_its_backups(page: Page, shoald: Daemon, tmp_path: Path) -> None:
    repository = tmp_path / "repository"
    spare_key = output_of(shoald, "volume", "target", "key", "spare")
    button(page, "Add target").click()
    textbox(page, "Name").fill("offsite")
    textbox(page, "Repository").fill(str(repository))
    textbox(page, "Credentials").fill('export TOKEN="hush hush"')
    expect(page.get_by_role("group", name="Equivalent command")).not_to_contain_text("hush")
    expect_rejected(page, "Name", "spare", "already exists")
    expect_rejected(page, "Credentials", "hush hush", "invalid line 1")
    textbox(page, "Repository").fill(str(shoald.directory / "spare"))
    expect_rejected(page, "Existing key", "hush", "wrong key")
    assert output_of(shoald, "volume", "target", "key", "spare") == spare_key

    textbox(page, "Repository").fill(str(repository))
    page.keyboard.press("Enter")
    for _ in range(3):
        expect(button(page, "Done")).to_be_disabled()
        page.keyboard.press("Escape")
    expect(button(page, "Done")).to_be_disabled()
    page.reload()
    key_file = tmp_path / "offsite.key"
    with page.expect_download() as download:
        button(page, "Download key").click()
    download.value.save_as(key_file)
    stored = page.evaluate("() => JSON.stringify([localStorage, sessionStorage, location.href])")
    assert "hush" not in stored
    assert key_file.read_text().strip() not in stored
    page.get_by_label("I have stored the key").check()
    button(page, "Done").click()

    expect(page.get_by_role("row").filter(has_text="offsite")).to_contain_text("TOKEN")
    button(page, "Verify offsite").click()
    button(page, "Verify").click()
    expect(page.get_by_text("Verified offsite")).to_be_visible()

    volume = shoald.call_api("/volumes/create", method="POST", body={"Name": "data"})
    Path(volume["Mountpoint"], "note").write_text("saved")
    output_of(shoald, "volume", "backup", "data", "--to", "offsite")
    output_of(shoald, "volume", "target", "rm", "offsite")
    output_of(shoald, "volume", "restore", "data", "--from", repository, "--key-file", key_file, "--to", "copy")
    assert Path(shoald.call_api("/volumes/copy")["Mountpoint"], "note").read_text() == "saved"


def test_schedule_form_keeps_what_another_admin_changed(page: Page, shoald: Daemon) -> None:
    def keep_daily(count: int) -> None:
        schedule = {"To": "spare", "Every": 3600 * SECOND, "Keep": {"daily": count}}
        shoald.call_api(BACKUP_SCHEDULE_PATH, method="POST", body={"Schedule": schedule})

    details = page.get_by_role("region", name="Cluster backups").locator("dl")
    button(page, "Set schedule").click()
    expect(page.get_by_label("Target", exact=True)).not_to_contain_text("earlier")
    page.get_by_label("Target", exact=True).select_option("spare")
    textbox(page, "Retention").fill("daily=7")
    textbox(page, "Passphrase").fill("hush")
    expect_rejected(page, "Repeat the passphrase", "hsuh", "do not match")
    textbox(page, "Repeat the passphrase").fill("hush")
    expect_rejected(page, "Interval", "nightly", "invalid duration")
    button(page, "Save schedule").click()
    expect(details).to_contain_text("Succeeded")
    expect(details).not_to_contain_text("never")

    button(page, "Edit schedule").click()
    textbox(page, "Interval").fill("6h")
    keep_daily(30)
    button(page, "Save schedule").click()
    expect(details).to_contain_text("6h")
    expect(details).to_contain_text("daily=30")
    expect(details).to_contain_text("passphrase")

    button(page, "Edit schedule").click()
    expect(textbox(page, "Retention")).to_have_value("daily=30")
    keep_daily(90)
    expect_rejected(page, "Retention", "daily=30,weekly=4", "now keeps daily=90")
    textbox(page, "Retention").fill("daily=90,weekly=4")
    button(page, "Save schedule").click()
    expect(details).to_contain_text("daily=90,weekly=4")


def test_tall_form_keeps_its_input_and_scrolls_to_its_error(page: Page) -> None:
    page.set_viewport_size({**PHONE, "height": 400})
    button(page, "Add target").click()
    textbox(page, "Repository").fill("relative")
    textbox(page, "Name").fill("typed")
    page.mouse.click(2, 2)
    textbox(page, "Name").dispatch_event("cancel")  # as a file input does when its chooser is canceled
    expect(textbox(page, "Name")).to_have_value("typed")

    # The page also reloads the list from this path, which could use up a route for one request.
    page.route("**/volumes/targets", lambda route: route.fulfill(status=503, json={"message": "no leader"}))
    textbox(page, "Name").press("Enter")
    expect(page.get_by_role("dialog").get_by_text("no leader")).to_be_in_viewport()
    page.unroute("**/volumes/targets")
    page.keyboard.press("Escape")
    expect(page.get_by_role("dialog")).to_have_count(0)


def test_target_whose_name_has_two_keys_cannot_be_removed(page: Page) -> None:
    shared = {"Name": "twin", "Repository": "/mnt/cluster", "Env": [], "Cluster": True}
    targets = [shared, shared | {"Repository": "/mnt/node", "Cluster": False}, shared | {"Name": "single"}]
    page.route("**/shoal/v1/volumes/targets", lambda route: route.fulfill(json=targets))
    page.reload()

    expect(button(page, "Remove single")).to_be_visible()
    expect(button(page, "Key of twin")).to_have_count(2)
    expect(button(page, "Remove twin")).to_have_count(0)
