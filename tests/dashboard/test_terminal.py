"""Terminals in tasks' containers, in Chromium on a real node."""

import re
from collections.abc import Iterator

import pytest
from playwright.sync_api import Locator, Page, expect

from tests.dashboard.real import PHONE, button, choose, node, turn
from tests.harness.daemon import Daemon
from tests.harness.services import Services
from tests.harness.wait import until

PLACE = "terminal"  # where the fixture `page` is


@pytest.fixture(scope="module")
def shoald() -> Iterator[Daemon]:
    with node() as (made, services):
        for name in ("web", "db"):
            services.create(name)
            services.until_running(name, 1)
        yield made


def rows(page: Page) -> Locator:
    return page.locator(".xterm-rows")


def start(page: Page, service: str = "web") -> None:
    choose(page, "Service", service)
    button(page, "Open").click()
    expect(rows(page)).to_contain_text("/ #")


def run(page: Page, command: str) -> None:
    page.keyboard.type(command)
    page.keyboard.press("Enter")


def test_a_shell_runs_where_it_was_asked_for_and_tells_its_end(page: Page) -> None:
    start(page)
    run(page, "echo $((6*7)) $TERM '<b>bold</b>'")
    expect(rows(page)).to_contain_text("42 xterm-256color <b>bold</b>")
    run(page, "exit 3")
    expect(page.locator(".terminal-state")).to_have_text("The program has ended with exit code 3.")


def test_the_terminal_has_the_windows_size(page: Page) -> None:
    start(page)
    run(page, "stty size")
    expect(rows(page)).to_contain_text(re.compile(r"[34]\d 1[0-4]\d"))
    page.set_viewport_size(PHONE)
    run(page, "clear; until stty size | grep ' [34].$'; do sleep 0.1; done")
    expect(rows(page)).to_contain_text(re.compile(r"\d\d [34]\d"))


def test_copy_and_paste_by_keys(page: Page) -> None:
    start(page)
    run(page, "clear; echo some''thing")
    word = rows(page).get_by_text("something", exact=True)
    expect(word).to_be_visible()
    box = word.bounding_box()
    assert box
    page.mouse.dblclick(box["x"] + 10, box["y"] + 5)
    page.keyboard.press("Control+c")
    assert page.evaluate("() => navigator.clipboard.readText()") == "something"
    run(page, "cat >/dev/null")
    page.keyboard.press("Control+c")  # without a selection it is the program's
    run(page, "clear")
    page.keyboard.type("echo pasted-")
    page.keyboard.press("Control+v")
    page.keyboard.press("Enter")
    expect(rows(page)).to_contain_text(re.compile("pasted-something.*pasted-something"))


def test_several_stay_open_while_one_looks_elsewhere(page: Page) -> None:
    start(page)
    run(page, "echo this is $((1+0))")
    start(page, "db")
    tabs = page.locator(".terminal-tabs")
    tabs.get_by_text("web.1").click()
    expect(rows(page)).to_contain_text("this is 1")
    page.get_by_role("link", name="Events").click()
    page.get_by_role("link", name="Terminal").click()
    expect(rows(page)).to_contain_text("this is 1")
    page.keyboard.press("Control+F6")
    expect(tabs.get_by_text("web.1")).to_be_focused()
    button(page, "Close the terminal of web.1").click()
    expect(tabs.get_by_text("web.1")).to_have_count(0)
    expect(rows(page)).not_to_contain_text("this is 1")


def test_another_program_and_one_that_is_not_there(page: Page) -> None:
    choose(page, "Service", "web")
    choose(page, "Shell", "Another program…")
    page.get_by_label("Program").fill("echo only this")
    button(page, "Open").click()
    expect(rows(page)).to_contain_text("only this")
    expect(page.locator(".terminal-state")).to_contain_text("exit code 0")
    choose(page, "Shell", "zsh")
    button(page, "Open").click()
    expect(rows(page)).to_contain_text("zsh")
    expect(page.locator(".terminal-state")).to_contain_text("ended")


def test_a_task_opens_by_its_address_once(page: Page, shoald: Daemon) -> None:
    services = Services(shoald)
    (task,) = services.running("web")
    services.close()
    turn(page, f"terminal?task={task['ID']}")
    expect(rows(page)).to_contain_text("/ #")
    assert page.url.endswith("#/terminal")
    page.reload()
    expect(page.get_by_text("No terminal is open")).to_be_visible()


def test_a_closed_terminal_leaves_nothing_in_the_container(page: Page, shoald: Daemon) -> None:
    def running() -> int:
        (container,) = shoald.docker("ps", "-q", "--filter", "name=db.1").split()
        return len(shoald.docker("top", container, "-o", "pid").splitlines()) - 1

    until(lambda: running() == 1, "what others opened has ended")
    start(page, "db")
    run(page, "sleep 1000")
    until(lambda: running() == 3, "a shell and a program run")
    button(page, "Close the terminal of db.1").click()
    until(lambda: running() == 1, "both have ended")


def test_a_lost_connection_is_told(page: Page, shoald: Daemon) -> None:
    start(page)
    shoald.kill()
    expect(page.locator(".terminal-state")).to_contain_text("The connection is lost")
    shoald.start()
    expect(page.locator(".lost")).to_have_count(0)
    button(page, "Open").click()
    expect(page.locator(".terminal-tabs").get_by_text("web.1")).to_have_count(2)
    expect(rows(page)).to_contain_text("/ #")
