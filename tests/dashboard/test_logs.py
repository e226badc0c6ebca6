"""Tests the logs page, in Chromium on a real node."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from tests.dashboard.live_node import XSS_PAYLOAD, button, running_node, select_by_label
from tests.harness.daemon import Daemon
from tests.harness.wait import until

COUNTER_SCRIPT = f"""
i=0
while true; do
  i=$((i+1))
  printf 'count %d \\033[32mgreen\\033[0m\\n' $i
  echo '{XSS_PAYLOAD}' >&2
  sleep 0.3
done"""

JSON_LOG_SCRIPT = """
echo '{"level":"error","msg":"no answer of <b>db</b>","status":500}'
echo '{"level":"info","msg":"served","status":200}'
sleep 100000"""

RESIZE_ON_KEY = "log => log.addEventListener('keydown', () => { log.style.maxHeight = '300px'; })"

INITIAL_ROUTE = "logs"  # opened by the `page` fixture


@pytest.fixture(scope="module")
def shoald() -> Iterator[Daemon]:
    with running_node() as (daemon, services):
        services.create("talk", "--replicas", "2", command=("sh", "-c", COUNTER_SCRIPT))
        services.create("many", command=("sh", "-c", "seq 1 60000; sleep 100000"))
        services.create("json", "--label", "com.docker.stack.namespace=shop", command=("sh", "-c", JSON_LOG_SCRIPT))
        services.create("once", "--restart-condition", "none", command=("echo", "said once"))
        services.create("screen", "--tty", command=("sh", "-c", "echo on a screen; sleep 100000"))
        services.until_running("talk", 2)
        services.until_running("many", 1)
        services.until_running("screen", 1)
        services.until_running("json", 1)
        until(lambda: [task["Status"]["State"] for task in services.tasks("once")] == ["complete"], "once has exited")
        yield daemon


def rendered_counters(page: Page, name: str) -> list[int]:
    """Return the counter values in the rendered log lines of the named task."""
    texts = page.locator(".logs-line", has=page.locator(".logs-task", has_text=name)).all_inner_texts()
    return [int(match[1]) for text in texts if (match := re.search(r"count (\d+)", text))]


def test_service_log_streams_and_escapes_markup(page: Page) -> None:
    select_by_label(page, "Service", "talk")
    lines = page.locator(".logs-text")
    expect(lines.filter(has_text=XSS_PAYLOAD).first).to_be_visible()
    assert page.locator(".logs-lines :is(b, img, script)").count() == 0
    expect(page.locator(".logs-line.stderr").first).to_contain_text(XSS_PAYLOAD)
    expect(page.locator(".logs-text .fg-2").first).to_have_text("green")
    expect(page.locator(".logs-task").filter(has_text="talk.2").first).to_be_visible()
    last = max(until(lambda: rendered_counters(page, "talk.1"), "the page shows lines of talk.1"))
    until(lambda: max(rendered_counters(page, "talk.1")) > last, "new lines are appended")


def test_lines_do_not_overlap_at_any_width(page: Page) -> None:
    select_by_label(page, "Service", "talk")
    expect(page.locator(".logs-line.stderr").first).to_be_attached()
    rows_fit = (
        "() => [...document.querySelectorAll('[data-line]')].every((row) => row.scrollHeight <= row.clientHeight)"
    )
    for width in (800, 390):
        page.set_viewport_size({"width": width, "height": 800})
        until(lambda: page.evaluate(rows_fit), f"each line fits its row at {width} px")
    assert page.locator("[data-line] .logs-text").last.bounding_box()["width"] > 300


def test_history_search_finds_lines_of_removed_tasks(page: Page, shoald: Daemon) -> None:
    create = (
        "service",
        "create",
        "--detach",
        "--no-resolve-image",
        "--name",
        "again",
        "--stop-signal",
        "KILL",
        "busybox",
    )
    shoald.docker(*create, "sh", "-c", "seq 60; echo 'Timeout (old)'; echo other; sleep 100000")
    until(lambda: "other" in shoald.docker("service", "logs", "again"), "the first task has logged")
    shoald.docker("service", "rm", "again")
    until(lambda: not shoald.docker("ps", "-aq", "--filter", "name=again"), "its container is removed")
    shoald.docker(*create, "sh", "-c", "echo current; sleep 100000")
    select_by_label(page, "Service", "again")
    lines = page.locator(".logs-text").filter(has_not_text="00000")  # the view measures a row of zeros
    expect(lines).to_have_text(["current"])
    page.get_by_label("Search logs").fill("timeout (")
    button(page, "Search history").click()
    expect(lines).to_have_text(["Timeout (old)"])
    expect(page.locator(".logs-task", has_text="again.1")).to_be_visible()
    button(page, "Context").click()
    expect(page.locator(".logs-state")).to_contain_text("Log complete: 52 lines")
    expect(page.locator(".logs-line.current mark")).to_be_in_viewport()
    assert lines.all_inner_texts()[-3:] == ["60", "Timeout (old)", "other"]
    button(page, "Back to matches").click()
    expect(lines).to_have_text(["Timeout (old)"])
    button(page, "Back to live").click()
    expect(lines).to_have_text(["current"])


def test_search_highlights_and_filters_lines(page: Page) -> None:
    select_by_label(page, "Service", "talk")
    search = page.get_by_label("Search logs")
    search.fill("COUNT 2 ")
    expect(page.locator("output")).to_have_text("2 lines")
    search.press("Enter")
    expect(page.locator("output")).to_have_text("2 of 2")
    expect(page.locator(".logs-line.current mark")).to_have_text("count 2 ")
    page.get_by_label("Matches only").check()
    expect(page.locator(".logs-line[data-line]")).to_have_count(2)


def test_match_in_the_newest_line_is_highlighted(page: Page) -> None:
    select_by_label(page, "Service", "screen")
    expect(page.locator(".logs-text").filter(has_text="on a screen")).to_be_visible()
    page.get_by_label("Search logs").fill("screen")
    expect(page.locator(".logs-line mark")).to_have_text(["screen"])


def test_filter_that_hides_every_line_is_not_reported_as_no_output(page: Page) -> None:
    select_by_label(page, "Service", "screen")
    select_by_label(page, "Levels", "Errors")
    expect(page.locator(".logs-state")).to_have_text("Live. No line matches the filter, which hides 1 line.")


def test_context_of_a_live_match_has_only_its_task(page: Page) -> None:
    select_by_label(page, "Service", "talk")
    page.get_by_label("Search logs").fill("count 2 ")
    page.get_by_label("Matches only").check()
    rows = page.locator(".logs-line[data-line]")
    rows.filter(has_text="talk.2").get_by_role("button", name="Context").click()
    expect(page.locator(".logs-line.current mark")).to_be_in_viewport()
    expect(rows.filter(has_text="count 1 green")).to_be_visible()
    expect(rows.filter(has_text="talk.1")).to_have_count(0)
    button(page, "Back to matches").click()
    expect(rows).to_have_count(2)


def test_stack_logs_filter_by_level_and_field(page: Page) -> None:
    select_by_label(page, "Service", "All services in shop")
    lines = page.locator(".logs-line[data-line]")
    expect(lines.filter(has_text="json.1")).to_have_count(2)
    expect(page.locator(".logs-line.error")).to_contain_text("no answer of <b>db</b> status=500")
    select_by_label(page, "Levels", "Errors")
    expect(lines).to_have_count(1)
    select_by_label(page, "Levels", "All levels")
    page.locator(".field", has_text="status=200").click()
    expect(lines).to_have_count(1)
    expect(lines).to_contain_text("served")
    page.get_by_role("heading", name="Logs").click()
    page.keyboard.press("/")
    expect(page.get_by_label("Search logs")).to_be_focused()


def test_logs_filter_by_task(page: Page) -> None:
    select_by_label(page, "Service", "talk")
    task = page.get_by_label("Task", exact=True)
    task.select_option(index=1)
    expect(page.locator(".logs-line[data-line]").first).to_be_visible()
    expect(page.locator(".logs-task")).to_have_count(0)
    assert "task=" in page.url


def test_pause_freezes_output_until_resumed(page: Page, shoald: Daemon) -> None:
    def count_logged_lines() -> int:
        return shoald.docker("service", "logs", "--raw", "talk").count("\n")

    select_by_label(page, "Service", "talk")
    until(lambda: rendered_counters(page, "talk.1"), "the page shows lines of talk.1")
    button(page, "Pause").click()
    expect(page.locator(".logs-state")).to_contain_text("Paused")
    before, logged = rendered_counters(page, "talk.1"), count_logged_lines()
    until(lambda: count_logged_lines() > logged + 6, "the tasks have logged more lines", every=0.3)
    assert rendered_counters(page, "talk.1") == before
    button(page, "Resume").click()
    until(lambda: max(rendered_counters(page, "talk.1")) > max(before) + 2, "the log resumes")


def test_long_log_is_virtualized_and_keeps_scroll_position(page: Page) -> None:
    select_by_label(page, "Service", "many")
    expect(page.locator(".logs-line[data-line]").last).to_contain_text("60000")
    assert page.locator(".logs-line").count() < 150
    log = page.get_by_role("region", name="Log")
    log.evaluate(RESIZE_ON_KEY)  # like new lines, a resize makes the view restore its position
    log.press("Home")
    expect(button(page, "Jump to latest")).to_be_visible()
    first = page.locator(".logs-line[data-line='0']")
    expect(first).to_be_in_viewport()
    page.get_by_label("Wrap").uncheck()
    expect(first).to_be_in_viewport()
    button(page, "Jump to latest").click()
    expect(page.locator(".logs-line[data-line]").last).to_be_in_viewport()


def test_download_has_the_lines_as_text(page: Page, tmp_path: Path) -> None:
    select_by_label(page, "Service", "talk")
    until(lambda: rendered_counters(page, "talk.1"), "the page shows lines of talk.1")
    expect(page.locator(".logs-line.stderr").first).to_be_attached()
    with page.expect_download() as download:
        button(page, "Download").click()
    download.value.save_as(tmp_path / "log")
    text = (tmp_path / "log").read_text()
    assert download.value.suggested_filename == "talk.log"
    assert re.search(r"^20\S+Z talk\.1 count 1 green$", text, re.MULTILINE)
    assert f"stderr {XSS_PAYLOAD}\n" in text


def test_tty_tasks_and_exited_tasks_have_logs(page: Page) -> None:
    select_by_label(page, "Service", "screen")
    expect(page.locator(".logs-text").filter(has_text="on a screen")).to_be_visible()
    select_by_label(page, "Service", "once")
    page.get_by_label("Task", exact=True).select_option(index=1)
    expect(page.locator(".logs-text").filter(has_text="said once")).to_be_visible()
    expect(page.locator(".logs-state")).to_contain_text("Log complete")


def test_lost_connection_is_shown_and_log_resumes_without_gaps(page: Page, shoald: Daemon) -> None:
    select_by_label(page, "Service", "talk")
    until(lambda: rendered_counters(page, "talk.1"), "the page shows lines of talk.1")
    shoald.kill()
    expect(page.locator(".logs-state")).to_contain_text("Connection lost")
    expect(page.locator(".connection-banner")).to_be_visible()
    last = max(rendered_counters(page, "talk.1"))
    shoald.start()
    until(lambda: max(rendered_counters(page, "talk.1")) > last + 3, "the log resumes", timeout=60)
    page.get_by_label("Search logs").fill("count")
    page.get_by_label("Matches only").check()
    counters = rendered_counters(page, "talk.1")
    assert counters == [*range(counters[0], counters[0] + len(counters))]
    expect(page.locator(".connection-banner")).to_have_count(0)
