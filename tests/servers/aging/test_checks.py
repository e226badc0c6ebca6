"""Tests that each check of the aging run can fail, by damaging a cluster on which all of them pass."""

import sys
import time
from collections.abc import Iterator

import pytest
from playwright.sync_api import BrowserContext

from examples.lab.host import Host
from tests.databases.life import site as life_site
from tests.servers.aging import commands, dashboard
from tests.servers.aging.runner import AgingRunner, aging_runner
from tests.servers.aging.site import CheckFailed, Site

pytestmark = pytest.mark.slow

# Replaces the CLI, and crashes as it did on a volume without a placement.
BROKEN_CLI = """
from cli.api.client import DaemonClient
from shoal.__main__ import main
get = DaemonClient.get
DaemonClient.get = lambda client, path, **query: {}["Moving"] if path == "/nodes" else get(client, path, **query)
main()
"""


@pytest.fixture(scope="module")
def runner() -> Iterator[AgingRunner]:
    with aging_runner() as started:
        started.check()
        yield started


def test_stopped_site_fails(runner: AgingRunner, monkeypatch: pytest.MonkeyPatch) -> None:
    runner.site.run("shoal stop nginx")
    try:
        monkeypatch.setattr(life_site, "_timeout", lambda: 0)
        with pytest.raises(CheckFailed, match="the site does not serve"):
            runner.check()
    finally:
        monkeypatch.undo()
        runner.site.run("shoal start nginx")
        runner.visitor.check_site_serves()


def test_deleted_row_fails_unless_its_loss_is_allowed(runner: AgingRunner) -> None:
    started_at = time.time()
    title = runner.visitor.upload(runner.site.members[0])
    runner.site.run(f'''shoal exec db psql -U postgres gallery -c "DELETE FROM photos WHERE title = '{title}'"''')

    runner.visitor.allow_loss(started_at - 1, started_at - 1)
    with pytest.raises(CheckFailed, match=f"lost 1 acknowledged rows: {title}"):
        runner.check()
    runner.visitor.allow_loss(started_at, time.time())
    runner.visitor.check_no_row_is_lost()


def test_crashing_command_fails_even_if_it_may_exit_with_an_error(
    runner: AgingRunner, monkeypatch: pytest.MonkeyPatch
) -> None:
    def cli_command(site: Site, manager: Host, *arguments: str) -> list[str]:
        return site.outside(sys.executable, "-c", BROKEN_CLI, "-H", manager.url, *arguments)

    monkeypatch.setattr(commands, "cli_command", cli_command)
    monkeypatch.setattr(commands, "_OBJECT_LISTS", {})
    monkeypatch.setattr(commands, "READ_ONLY_COMMANDS", ("node ls",))
    monkeypatch.setattr(commands, "_MAY_FAIL", ("node ls",))
    with pytest.raises(CheckFailed, match="internal error: KeyError: 'Moving'"):
        runner.check()


@pytest.mark.parametrize(
    ("status", "body", "error"),
    [(500, {"message": "internal error"}, "returned 500"), (200, [{"Name": "data"}], "Cannot read properties")],
)
def test_broken_dashboard_page_fails(
    runner: AgingRunner, monkeypatch: pytest.MonkeyPatch, status: int, body: object, error: str
) -> None:
    new_context = runner.browser.new_context

    def new_context_with_broken_response(**options: object) -> BrowserContext:
        context = new_context(**options)
        context.route("**/cluster/volumes*", lambda route: route.fulfill(status=status, json=body))
        return context

    monkeypatch.setattr(runner.browser, "new_context", new_context_with_broken_response)
    monkeypatch.setattr(dashboard, "list_menu_pages", lambda: ["#/volumes"])
    with pytest.raises(AssertionError, match=error):
        dashboard.check_dashboard(runner.site, runner.browser, runner.site.members[0], 0)


def test_traceback_in_a_daemon_log_fails(runner: AgingRunner, monkeypatch: pytest.MonkeyPatch) -> None:
    log = runner.site.daemon_log(runner.site.members[0])
    assert log
    monkeypatch.setattr(runner.site, "daemon_log", lambda _: f"{log}Traceback (most recent call last):\n")
    with pytest.raises(CheckFailed, match="logged an internal error"):
        runner.check_daemon_logs()
