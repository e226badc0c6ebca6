"""Tests the import of an env file and the announcement of its deploy, in Chromium on a real node."""

import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from tests.dashboard.live_node import button, open_route, running_node
from tests.harness.daemon import REPO, Daemon
from tests.harness.letterbox import NotificationSink
from tests.harness.wait import until

INITIAL_ROUTE = "stacks/shop/variables"  # opened by the `page` fixture
COMPOSE_FILE = """name: shop
services:
  web:
    image: busybox
    pull_policy: never
    command: httpd -f
    init: true
    environment: [PASSWORD]
    x-shoal: {web: "shop.localhost:80"}
"""


@pytest.fixture(scope="module")
def shoald() -> Iterator[Daemon]:
    with running_node() as (daemon, _):
        file = daemon.directory / "compose.yaml"
        file.write_text(COMPOSE_FILE)
        for command in (("env", "set", "-p", "shop", "PASSWORD=old"), ("up", "--wait", "-f", str(file))):
            result = daemon.shoal(*command)
            assert result.returncode == 0, result.stderr
        until(lambda: "succeeded" in daemon.shoal("stack", "history", "shop").stdout, "the first deploy has succeeded")
        yield daemon


@pytest.fixture
def webhook_url(shoald: Daemon, tmp_path: Path) -> Iterator[str]:
    command = shoald.inside(sys.executable, "-m", "tests.harness.letterbox", str(tmp_path))
    with subprocess.Popen(command, cwd=REPO) as server:
        try:
            until((tmp_path / "ports").exists, "the receiver is listening")
            port, _ = json.loads((tmp_path / "ports").read_text())
            yield f"http://127.0.0.1:{port}/hook"
        finally:
            server.terminate()


def add_receiver_after_an_error(page: Page, url: str) -> None:
    dialog = page.get_by_role("dialog")
    open_route(page, "notify")
    expect(page.locator("main h1")).to_have_text("Notifications")
    button(page, "Add").click()
    dialog.get_by_label("Name").fill("chat")
    dialog.get_by_label("URL").fill("not a URL")
    dialog.get_by_label("successful deploys").check()
    button(dialog, "Add").click()
    expect(dialog.get_by_label("URL")).to_have_attribute("aria-invalid", "true")

    dialog.get_by_label("URL").fill(url)
    expect(dialog).to_contain_text("shoal notify add chat - --only deployed < url.txt")
    button(dialog, "Add").click()
    expect(dialog).to_be_hidden()


def test_pasted_text_is_kept_after_an_error_and_previewed_again_after_an_edit(page: Page) -> None:
    button(page, "Import").click()
    text = page.get_by_label("Paste the file")
    text.fill("SEARCH=${PATH}")
    button(page, "Preview").click()
    expect(page.get_by_role("dialog")).to_contain_text("line 1: the value refers to a variable that is not set")
    expect(text).to_be_focused()
    expect(text).to_have_value("SEARCH=${PATH}")

    text.fill("SEARCH=/bin")
    button(page, "Preview").click()
    expect(page.get_by_role("list", name="Added")).to_have_text("SEARCH")
    text.fill("OTHER=1")
    expect(button(page, "Save")).to_be_hidden()


def test_uploaded_file_is_saved_applied_and_announced(
    page: Page, shoald: Daemon, webhook_url: str, tmp_path: Path
) -> None:
    add_receiver_after_an_error(page, webhook_url)
    dialog = page.get_by_role("dialog")
    open_route(page, INITIAL_ROUTE)
    button(page, "Import").click()
    content = "PASSWORD=grüner-apfel\r\nMODE=live\r\n".encode("utf-16")
    page.get_by_label("Or upload it").set_input_files(
        {"name": "my shop.env", "mimeType": "text/plain", "buffer": content}
    )
    button(page, "Preview").click()
    expect(page.get_by_role("list", name="Changed", exact=True)).to_have_text("PASSWORD")
    expect(dialog).to_contain_text("shoal env import -p shop 'my shop.env'")

    page.keyboard.press("Tab")
    page.keyboard.press("Tab")
    expect(button(page, "Save")).to_be_focused()
    page.keyboard.press("Enter")
    expect(dialog).to_contain_text("shop_web")
    expect(dialog).to_contain_text("1 task restarts")
    assert "apfel" not in page.content()
    button(dialog, "Apply").click()

    sink = NotificationSink(tmp_path)
    until(sink.messages, "the deploy is announced")
    (request,) = sink.messages()
    deploy = request["body"]["Deploy"]
    assert (deploy["Revision"], deploy["Note"]) == (2, "variables PASSWORD")
    assert deploy["Addresses"] == ["https://shop.localhost"]
    assert "PASSWORD=grüner-apfel" in shoald.shoal("service", "inspect", "shop_web").stdout
