"""Tests the page of an application that is deployed from Git with stored variables, in Chromium on a real node."""

import re
import subprocess
import sys
from collections.abc import Iterator

import pytest
from playwright.sync_api import Page, expect

from tests.dashboard.live_node import DESKTOP, PHONE, XSS_PAYLOAD, button, open_route, running_node
from tests.harness.daemon import Daemon
from tests.harness.git_repository import GitRepository
from tests.harness.machine import run
from tests.harness.ports import free_port
from tests.harness.wait import until

INITIAL_ROUTE = "stacks/shop"  # opened by the `page` fixture
PASSWORD = "correct-horse"
TOKEN = "battery-staple"  # occurs only in a command
DOCKERFILE = "FROM busybox\nRUN echo compiled $((6 * 7)) assets\n"
COMPOSE_FILE = """services:
  web:
    build: .
    command: [sh, -c, "echo serving in $$MODE mode; exec httpd -f", "${TOKEN}"]
    environment: [PASSWORD, MODE]
    init: true
    ports: ["8080:80"]
    volumes: [uploads:/uploads, ./site:/site]
volumes:
  uploads:
"""
TAB_CONTENTS = {
    "Status": "8080",
    "Deploys": "Revision 1",
    "Variables": "PASSWORD",
    "Logs": "serving in",
    "Storage": "Restore",
}


def shoal(shoald: Daemon, *arguments: str) -> str:
    result = shoald.shoal(*arguments)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


@pytest.fixture(scope="module")
def shoald() -> Iterator[Daemon]:
    """Run a stack that was built from a repository, and back up its volume and an unrelated one."""
    with running_node("--registry", "localhost:5000") as (daemon, _):
        repository = GitRepository(daemon.directory / "repository")
        repository.commit({"Dockerfile": DOCKERFILE, "compose.yaml": COMPOSE_FILE, "site/index.html": ""}, XSS_PAYLOAD)
        shoal(daemon, "env", "set", "-p", "shop", f"PASSWORD={PASSWORD}", f"TOKEN={TOKEN}", "MODE=test")
        shoal(daemon, "volume", "target", "add", "spare", str(daemon.directory / "backups"))
        shoal(daemon, "volume", "create", "unrelated")

        port = str(free_port())
        url = f"http://127.0.0.1:{port}/"
        command = ("-m", "http.server", "-b", "127.0.0.1", "-d", str(repository.directory / ".git"), port)
        with subprocess.Popen(daemon.inside(sys.executable, *command), stderr=subprocess.DEVNULL) as server:
            try:
                until(lambda: run(*daemon.inside("curl", "-sf", f"{url}HEAD"), check=False), "the server listens")
                shoal(daemon, "stack", "follow", "-p", "shop", url)
                shoal(daemon, "stack", "sync", "shop")
                for volume in ("shop_uploads", "unrelated"):
                    shoal(daemon, "volume", "backup", volume, "--to", "spare")
                yield daemon
            finally:
                server.terminate()


def open_tab(page: Page, title: str) -> None:
    page.get_by_role("navigation", name="Application").get_by_role("link", name=title).click()
    expect(page.locator("main")).to_contain_text(TAB_CONTENTS[title])


def assert_nothing_is_exposed(page: Page) -> None:
    inputs = page.locator("input, textarea").evaluate_all("fields => fields.map(field => field.value)")
    text = " ".join([page.locator("body").text_content(), *inputs])
    assert not re.findall(rf'{PASSWORD}|{TOKEN}|com\.docker\S+|shoal\.\S+|\{{"\S+', text)


@pytest.mark.parametrize("viewport", [DESKTOP, PHONE], ids=["desktop", "phone"])
def test_every_tab_fits_and_shows_only_this_application(page: Page, viewport) -> None:
    page.set_viewport_size(viewport)
    for title in TAB_CONTENTS:
        open_tab(page, title)
        assert page.evaluate("document.documentElement.scrollWidth") <= viewport["width"]
        expect(page.locator("main")).not_to_contain_text("unrelated")
        assert_nothing_is_exposed(page)


def test_deploys_show_their_commit_and_build_log(page: Page) -> None:
    button(page, "Deploy from Git").click()
    first = page.get_by_role("list", name="Deploys").get_by_role("listitem").last
    expect(first).to_contain_text(XSS_PAYLOAD)
    expect(first).to_contain_text("succeeded")
    expect(first).not_to_contain_text("http://")
    button(first, "Log of build 1").click()
    expect(page.get_by_role("dialog")).to_contain_text("compiled 42 assets")


def test_variable_is_revealed_changed_and_applied(page: Page) -> None:
    dialog = page.get_by_role("dialog")
    open_tab(page, "Variables")
    button(page, "Show PASSWORD").click()
    expect(page.get_by_role("list", name="Variables")).to_contain_text(PASSWORD)

    button(page, "Change MODE").click()
    dialog.get_by_label("New value").fill("live")
    button(dialog, "Save").click()
    mode = page.get_by_role("listitem").filter(has_text="MODE").first
    expect(mode).to_contain_text(re.compile("not applied.* by "))
    button(page, "Apply").click()
    expect(dialog).to_contain_text("environment.MODE")
    button(dialog, "Apply").click()
    expect(mode).not_to_contain_text("not applied")

    open_tab(page, "Logs")
    expect(page.locator("main")).to_contain_text("serving in live mode")


def test_variable_is_added_after_an_invalid_name_and_removed(page: Page, shoald: Daemon) -> None:
    dialog = page.get_by_role("dialog")
    open_tab(page, "Variables")
    button(page, "Add").click()
    dialog.get_by_label("Name").fill("TWO WORDS")
    dialog.get_by_label("New value").fill("1")
    button(dialog, "Save").click()
    expect(dialog.get_by_role("alert")).to_contain_text("name")

    dialog.get_by_label("Name").fill("EXTRA")
    button(dialog, "Save").click()
    button(page, "Remove EXTRA").click()
    button(dialog, "Remove").click()
    expect(page.get_by_role("list", name="Variables")).not_to_contain_text("EXTRA")
    assert "EXTRA" not in shoal(shoald, "env", "ls", "-p", "shop")


def test_service_page_and_editors_mask_values_until_revealed(page: Page) -> None:
    page.get_by_role("link", name="shop_web").click()
    expect(page.get_by_role("region", name="Container")).to_contain_text("PASSWORD=***")
    button(page, "Update").click()
    expect(page.get_by_role("dialog").get_by_label("Environment")).to_be_disabled()
    assert_nothing_is_exposed(page)
    button(page, "Cancel").click()
    page.get_by_label("Show all settings and values").check()
    expect(page.get_by_role("region", name="Container")).to_contain_text(TOKEN)

    open_route(page, "deploy?stack=shop")
    expect(button(page, "Reveal values and edit")).to_be_visible()
    assert_nothing_is_exposed(page)
    button(page, "Reveal values and edit").click()
    expect(page.get_by_label("Compose file")).to_have_value(re.compile(r"\$\{TOKEN\}"))
