"""Tests terminals in task containers, in Chromium on a real node."""

import re
from collections.abc import Iterator

import pytest
from playwright.sync_api import Locator, Page, expect

from tests.dashboard.browser import PageOpener
from tests.dashboard.live_node import PHONE, button, dashboard_url, open_route, running_node, select_by_label
from tests.harness.daemon import Daemon
from tests.harness.services import Services
from tests.harness.wait import until

INITIAL_ROUTE = "terminal"  # opened by the `page` fixture


@pytest.fixture(scope="module")
def shoald() -> Iterator[Daemon]:
    with running_node() as (daemon, services):
        for name in ("web", "db"):
            services.create(name)
            services.until_running(name, 1)
        yield daemon


def terminal_rows(page: Page) -> Locator:
    return page.locator(".xterm-rows")


def open_terminal(page: Page, service: str = "web") -> None:
    select_by_label(page, "Service", service)
    button(page, "Open").click()
    expect(terminal_rows(page)).to_contain_text("/ #")


def type_command(page: Page, command: str) -> None:
    page.keyboard.type(command)
    page.keyboard.press("Enter")


def test_shell_runs_commands_and_reports_exit_code(page: Page) -> None:
    open_terminal(page)
    type_command(page, "echo $((6*7)) $TERM '<b>bold</b>'")
    expect(terminal_rows(page)).to_contain_text("42 xterm-256color <b>bold</b>")
    type_command(page, "exit 3")
    expect(page.locator(".terminal-state")).to_have_text("Process exited with code 3.")


def test_terminal_ends_when_the_server_goes_silent(visit: PageOpener, shoald: Daemon) -> None:
    with dashboard_url(shoald.url) as url:
        page = visit(url)
        expect(page.locator("main h1")).to_be_visible()
        open_route(page, "terminal")
        page.clock.install()
        page.reload()
        open_terminal(page)
        page.clock.fast_forward(30_000)  # no keepalive arrives in this time
        expect(page.locator(".terminal-state")).to_contain_text("Connection lost.")


def test_terminal_resizes_with_window(page: Page) -> None:
    open_terminal(page)
    type_command(page, "stty size")
    expect(terminal_rows(page)).to_contain_text(re.compile(r"[34]\d 1[0-4]\d"))
    page.set_viewport_size(PHONE)
    type_command(page, "clear; until stty size | grep ' [34].$'; do sleep 0.1; done")
    expect(terminal_rows(page)).to_contain_text(re.compile(r"\d\d [34]\d"))


def test_copy_and_paste_shortcuts(page: Page) -> None:
    open_terminal(page)
    type_command(page, "clear; echo some''thing")
    word = terminal_rows(page).get_by_text("something", exact=True)
    expect(word).to_be_visible()
    box = word.bounding_box()
    assert box
    page.mouse.dblclick(box["x"] + 10, box["y"] + 5)
    page.keyboard.press("Control+c")
    assert page.evaluate("() => navigator.clipboard.readText()") == "something"
    type_command(page, "cat >/dev/null")
    page.keyboard.press("Control+c")  # with no selection, this interrupts the process
    type_command(page, "clear")
    page.keyboard.type("echo pasted-")
    page.keyboard.press("Control+v")
    page.keyboard.press("Enter")
    expect(terminal_rows(page)).to_contain_text(re.compile("pasted-something.*pasted-something"))


def test_terminals_stay_open_across_navigation(page: Page) -> None:
    open_terminal(page)
    type_command(page, "echo this is $((1+0))")
    open_terminal(page, "db")
    tabs = page.locator(".terminal-tabs")
    tabs.get_by_text("web.1").click()
    expect(terminal_rows(page)).to_contain_text("this is 1")
    page.get_by_role("link", name="Nodes").click()
    page.get_by_role("link", name="Terminal").click()
    expect(terminal_rows(page)).to_contain_text("this is 1")
    page.keyboard.press("Control+F6")
    expect(tabs.get_by_text("web.1")).to_be_focused()
    button(page, "Close terminal web.1").click()
    expect(tabs.get_by_text("web.1")).to_have_count(0)
    expect(terminal_rows(page)).not_to_contain_text("this is 1")


def test_custom_command_runs_and_missing_shell_fails(page: Page) -> None:
    select_by_label(page, "Service", "web")
    select_by_label(page, "Shell", "Custom command…")
    page.get_by_label("Command").fill("echo only this")
    button(page, "Open").click()
    expect(terminal_rows(page)).to_contain_text("only this")
    expect(page.locator(".terminal-state")).to_contain_text("exited with code 0")
    select_by_label(page, "Shell", "zsh")
    button(page, "Open").click()
    expect(terminal_rows(page)).to_contain_text("zsh")
    expect(page.locator(".terminal-state")).to_contain_text("exited")


def test_task_url_opens_terminal_only_once(page: Page, shoald: Daemon) -> None:
    services = Services(shoald)
    (task,) = services.running("web")
    services.close()
    open_route(page, f"terminal?task={task['ID']}")
    expect(terminal_rows(page)).to_contain_text("/ #")
    assert page.url.endswith("#/terminal")
    page.reload()
    expect(page.get_by_text("No terminal is open")).to_be_visible()


def test_closing_terminal_kills_its_processes(page: Page, shoald: Daemon) -> None:
    def process_count() -> int:
        (container,) = shoald.docker("ps", "-q", "--filter", "name=db.1").split()
        return len(shoald.docker("top", container, "-o", "pid").splitlines()) - 1

    until(lambda: process_count() == 1, "the shells of earlier tests have exited")
    open_terminal(page, "db")
    type_command(page, "sleep 1000")
    until(lambda: process_count() == 3, "the shell and its child are running")
    button(page, "Close terminal db.1").click()
    until(lambda: process_count() == 1, "both have exited")


def test_lost_connection_is_shown(page: Page, shoald: Daemon) -> None:
    open_terminal(page)
    shoald.kill()
    expect(page.locator(".terminal-state")).to_contain_text("Connection lost")
    shoald.start()
    expect(page.locator(".connection-banner")).to_have_count(0)
    button(page, "Open").click()
    expect(page.locator(".terminal-tabs").get_by_text("web.1")).to_have_count(2)
    expect(terminal_rows(page)).to_contain_text("/ #")
