"""Tests retrying, canceling and approving the commits of a followed stack, in Chromium on a real node."""

import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import pytest
from playwright.sync_api import Browser, Locator, Page, expect

from tests.dashboard.browser import CHROMIUM_FLAGS, checked_pages, prepare_launcher
from tests.dashboard.form_actions import CLUSTER
from tests.dashboard.live_node import button, consent_checkbox, open_route, running_node
from tests.dashboard.team import Team
from tests.harness.daemon import Daemon
from tests.harness.git_repository import GitRepository
from tests.harness.machine import run
from tests.harness.wait import until

PHONE = {"width": 390, "height": 800}
DOCKERFILE = "FROM busybox\nARG COLOR\nCOPY build.sh /\nRUN sh /build.sh && echo -n $COLOR >/color\n"
WEB = {
    "build": {"context": ".", "args": ["COLOR"]},
    "command": "sleep 100000",
    "environment": ["SMTP"],
    "stop_signal": "SIGKILL",
    "restart": "always",
    "deploy": {"update_config": {"monitor": "2s", "failure_action": "rollback"}},
}


class Site:
    """Follows a repository with an interval that is longer than any test."""

    def __init__(self, node: Daemon, directory: Path) -> None:
        self._node = node
        self.repository = GitRepository(directory)

    def commit(self, subject: str, script: str = "", **settings: Any) -> str:
        compose = json.dumps({"services": {"web": WEB | settings}})
        files = {"compose.yaml": compose, "Dockerfile": DOCKERFILE, "build.sh": f"# {subject}\n{script}"}
        return self.repository.commit(files, subject)[:8]

    def shoal(self, *arguments: str) -> str:
        result = self._node.shoal(*arguments)
        assert result.returncode == 0, result.stdout + result.stderr
        return result.stdout

    def details(self) -> dict[str, Any]:
        return self._node.call_api(f"{CLUSTER}/stacks/shop")


@pytest.fixture(scope="module")
def shoald() -> Iterator[Daemon]:
    with running_node("--registry", "localhost:5000") as (node, _):
        node.docker("swarm", "init", "--advertise-addr", node.address)
        node.stop()
        node.flags += ("--dashboard",)
        node.start()
        node.call_api(f"{CLUSTER}/api", "POST", body={})
        yield node


@pytest.fixture(scope="module")
def team(shoald: Daemon, tmp_path_factory: pytest.TempPathFactory) -> Team:
    team = Team(shoald, tmp_path_factory.mktemp("team"))
    for role in ("admin", "view"):
        team.add_user(role)
    team.add_user("deploy", "shop")
    until(lambda: team.run_command("admin", "user ls")[0] == 0, "the manager accepts its users")
    return team


@pytest.fixture
def site(shoald: Daemon, tmp_path: Path) -> Iterator[Site]:
    site = Site(shoald, tmp_path / "site")
    site.commit("First")
    url = "http://127.0.0.1:8099/"  # in the node's network namespace
    command = ("-m", "http.server", "-b", "127.0.0.1", "-d", str(site.repository.directory / ".git"), "8099")
    with subprocess.Popen(shoald.inside(sys.executable, *command), stderr=subprocess.DEVNULL) as server:
        try:
            until(lambda: run(*shoald.inside("curl", "-sf", f"{url}HEAD"), check=False), "the server listens")
            site.shoal("env", "set", "-p", "shop", "COLOR=red", "SMTP=first")
            site.shoal("stack", "follow", "--admin", "-p", "shop", "--every", "1h", url)
            site.shoal("stack", "sync", "--approve", "shop")
            yield site
        finally:
            server.terminate()
            site.shoal("stack", "rm", "shop")


@contextmanager
def open_stack(browser: Browser, team: Team, *roles: str) -> Iterator[list[Page]]:
    """Open the stack's page at a phone's width, once for each role."""
    launcher = prepare_launcher(team.netns.name, team.directory)
    outside = browser.browser_type.launch(executable_path=launcher, args=CHROMIUM_FLAGS)
    with closing(outside), checked_pages(outside) as visit:
        pages = []
        for role in roles:
            session = team.sign_in_to_manager(role)
            storage = {"origin": session.origin, "localStorage": [{"name": "shoal.token", "value": session.token}]}
            url = f"{session.origin}/dashboard/#/stacks/shop"
            pages.append(visit(url, viewport=PHONE, ignore_https_errors=True, storage_state={"origins": [storage]}))
        yield pages


def expect_toast(page: Page, text: str) -> None:
    toast = page.locator(".toast").filter(has_text=text)
    button(toast, "Dismiss").click()


def confirm(page: Page, action: str) -> None:
    button(page.get_by_role("dialog"), action).click()


def newest_deploy(page: Page) -> Locator:
    return page.get_by_role("list", name="Deploys").get_by_role("listitem").first


def change_variable(page: Page, name: str, value: str) -> None:
    open_route(page, "stacks/shop/variables")
    button(page, f"Change {name}").click()
    page.get_by_label("New value").fill(value)
    confirm(page, "Save")
    expect_toast(page, f"Stored {name}")


def test_deploy_from_git_reports_each_outcome(browser: Browser, team: Team, site: Site) -> None:
    with open_stack(browser, team, "deploy") as (page,):
        button(page, "Deploy from Git").click()
        expect_toast(page, "Nothing to deploy")
        expect(page.get_by_role("link", name="Deploy", exact=True)).to_have_count(0)
        second = site.commit("Second")
        button(page, "Deploy from Git").click()
        expect_toast(page, f"Commit {second} is deployed as revision 2")

        button(page, "Roll back").click()
        expect(page.get_by_role("dialog")).to_contain_text(f"From commit{second} SecondTo commit")
        confirm(page, "Roll back")
        expect_toast(page, "Rolling back")
        button(page, "Deploy from Git").click()
        expect(page.get_by_role("dialog")).to_contain_text("A rollback or another deploy has replaced it")
        confirm(page, "Cancel")
        expect_toast(page, "Nothing was deployed")
        assert site.details()["Revision"] == 3
        button(page, "Deploy from Git").click()
        confirm(page, "Deploy again")
        expect_toast(page, f"Commit {second} is deployed as revision 4")

        button(newest_deploy(page), "Redeploy").click()
        confirm(page, "Redeploy")
        expect(newest_deploy(page)).to_contain_text("no changes")

        site.commit("Crash", command=["sh", "-c", "echo no database; exit 1"])
        button(page, "Deploy from Git").click()
        expect_toast(page, "failed as revision 5")
        expect(newest_deploy(page)).to_contain_text("exit 1: no database")
        assert "no database" not in site.details()["History"][-1]["Message"]
        open_route(page, "stacks/shop")
        expect(page.locator(".findings")).to_contain_text("failed, and was rolled back")
        button(page.locator(".findings"), "Retry").click()
        expect(page.get_by_role("dialog")).to_contain_text("nothing has changed since")
        confirm(page, "Cancel")

        page.route("**/sync", lambda route: route.abort())
        button(page, "Deploy from Git").click()
        expect_toast(page, "The outcome is unknown")


def test_paused_update_of_a_commit_is_retried_from_its_problem(browser: Browser, team: Team, site: Site) -> None:
    pausing = {"update_config": {"monitor": "2s", "failure_action": "pause"}}
    commit = site.commit("Crash", command=["sh", "-c", "exit 1"], deploy=pausing)
    with open_stack(browser, team, "deploy") as (page,):
        button(page, "Deploy from Git").click()
        expect_toast(page, "failed as revision 2")
        open_route(page, "stacks/shop")
        problem = page.locator(".findings")
        expect(problem).to_contain_text("An update of service shop_web has failed.")
        button(problem, "Retry").click()
        expect(page.get_by_role("dialog")).to_contain_text(f"Deploy commit {commit} of shop again?")


def test_changed_build_argument_is_applied_by_a_build(browser: Browser, team: Team, site: Site, shoald: Daemon) -> None:
    with open_stack(browser, team, "admin") as (page,):
        change_variable(page, "COLOR", "blue")
        button(page, "Apply").click()
        expect(button(page, "Build and deploy")).to_be_visible()
        confirm(page, "Build and deploy")
        expect_toast(page, "is deployed as revision 2")
    assert site.shoal("exec", "shop_web", "cat", "/color") == "blue"


def test_build_is_canceled_and_retried(browser: Browser, team: Team, site: Site) -> None:
    site.commit("Hang", "echo compiling; sleep 100000")
    with open_stack(browser, team, "deploy", "view") as (page, viewer):
        button(page, "Deploy from Git").click()
        button(page, "Log of build 2").click()
        expect(page.get_by_role("region", name="Build log")).to_contain_text("compiling")
        confirm(page, "Close")
        open_route(viewer, "stacks/shop/deploys")
        expect(newest_deploy(viewer)).to_contain_text("building")
        expect(newest_deploy(viewer).get_by_role("button")).to_have_count(0)

        button(page, "Cancel build").click()
        confirm(page, "Stop the build")
        expect_toast(page, "Canceled build 2")
        expect(newest_deploy(page)).to_contain_text("stopped by deploy@")
        assert site.details()["Revision"] == 1
        assert "/builds/2/cancel" in site.shoal(
            "events", "--audit", "--since", "1h", "--until", "0s", "--format", "json"
        )

        button(newest_deploy(page), "Retry").click()
        expect(newest_deploy(page)).to_contain_text("Build 3building")


def test_unreadable_repository_and_blocked_commit_have_buttons(
    browser: Browser, team: Team, site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    with open_stack(browser, team, "deploy") as (page,):
        problem = page.locator(".findings")
        (site.repository.directory / ".git/info/refs").unlink()
        button(page, "Deploy from Git").click()
        expect_toast(page, "Cannot read the repository")
        open_route(page, "stacks/shop")
        expect(problem).to_contain_text("The repository of shop cannot be read.")

        commit = site.commit("Use a value from the shell", environment={"SMTP": "${SHELL_SMTP}"})
        monkeypatch.setenv("SHELL_SMTP", "mail")
        site.shoal("up", "--wait", "--yes", "-p", "shop", "-f", str(site.repository.directory / "compose.yaml"))
        button(problem, "Retry").click()
        expect_toast(page, f"Commit {commit} was not deployed")
        open_route(page, "stacks/shop")
        button(problem, "Deploy anyway").click()
        expect(page.get_by_role("dialog")).to_contain_text("SMTP")
        expect(page.get_by_role("dialog")).not_to_contain_text("shoal ")
        expect(button(page.get_by_role("dialog"), "Deploy")).to_be_disabled()
        consent_checkbox(page).check()
        confirm(page, "Deploy")
        expect_toast(page, f"Commit {commit} is deployed as revision 3")


def test_admin_approves_only_the_changes_that_the_review_shows(browser: Browser, team: Team, site: Site) -> None:
    with open_stack(browser, team, "deploy", "admin") as (teammate, admin):
        open_route(teammate, "stacks/shop/variables")
        button(teammate, "Change SMTP").click()
        expect(teammate.get_by_role("dialog")).to_contain_text("only your permissions until an admin approves")
        confirm(teammate, "Cancel")
        change_variable(teammate, "SMTP", "second")

        commit = site.commit("Mount a path", volumes=["/tmp:/data:ro"])
        button(teammate, "Deploy from Git").click()
        expect_toast(teammate, f"Commit {commit} was not deployed")
        open_route(teammate, "stacks/shop")
        expect(teammate.locator(".findings")).to_contain_text("an admin has to approve")
        expect(button(teammate, "Review and approve")).to_have_count(0)

        problem = admin.locator(".findings")
        expect(button(problem, "Review and approve")).to_be_visible()
        assert "shoal " not in admin.locator("main").inner_text()
        button(problem, "Review and approve").click()
        changed = admin.get_by_role("list", name="Changed variables")
        expect(changed).to_contain_text("SMTP")
        expect(changed).not_to_contain_text("second")
        admin.get_by_label("Show values").check()
        expect(changed).to_contain_text("second")
        expect(changed).not_to_contain_text("COLOR")

        change_variable(teammate, "SMTP", "third")
        confirm(admin, "Approve")
        expect(admin.get_by_role("dialog").get_by_role("alert")).to_contain_text("nothing was approved")
        expect(changed).to_contain_text("third")
        assert site.details()["CommitRole"]["Role"] == "deploy"
        confirm(admin, "Approve")
        expect_toast(admin, f"Commit {commit} is deployed as revision 2")
        expect(problem).to_have_count(0)
