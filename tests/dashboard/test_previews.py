"""Tests the list of previews, in Chromium on a real node."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from common.auth.route_policy import allowed_api_routes
from tests.dashboard.live_node import DESKTOP, PHONE, button, open_route, running_node
from tests.harness.daemon import Daemon
from tests.harness.machine import run
from tests.harness.services import WEB

INITIAL_ROUTE = "stacks"


@pytest.fixture(scope="module")
def shoald() -> Iterator[Daemon]:
    with running_node() as (daemon, _):
        yield daemon


def deploy(shoald: Daemon, directory: Path, name: str, route: str, *, crashes: bool = False) -> str:
    """Commit and deploy a project, and return the commit."""
    command = "false" if crashes else WEB
    web = {"image": "busybox", "command": command, "stop_signal": "SIGKILL", "x-shoal": {"web": route}}
    file = directory / "compose.yaml"
    file.write_text(json.dumps({"services": {"web": web}}))
    git = ("git", "-C", str(directory), "-c", "user.name=Ann", "-c", "user.email=ann@example.com")
    run(*git, "init", "--initial-branch", "main")
    run(*git, "add", ".")
    run(*git, "commit", "--message", name)
    result = shoald.shoal("up", "--wait", "-f", str(file), "-p", name)
    assert result.returncode == int(crashes), result.stderr
    return (directory / ".git/refs/heads/main").read_text()


def reload_with_role(page: Page, role: str) -> None:
    user = {"name": "ann", "role": role, "stacks": ["pr"], "previewGroups": ["pr"], "allowed": allowed_api_routes(role)}
    page.route("**/dashboard/session", lambda route: route.fulfill(json={"user": user, "server": "", "version": ""}))
    open_route(page, "stacks", fresh=True)


def test_previews_are_listed_apart_from_production_and_can_be_removed(
    shoald: Daemon, page: Page, tmp_path: Path
) -> None:
    table = page.get_by_role("table", name="Previews")
    stacks = page.get_by_role("table", name="Stacks")
    deploy(shoald, tmp_path, "shop", "shop.internal:80")
    expect(stacks).to_contain_text("1 of 1 healthy")
    expect(table).to_have_count(0)

    assert shoald.shoal("preview", "create", "pr", "--domain", "preview.internal", "--expire", "60h").returncode == 0
    commit = deploy(shoald, tmp_path, "pr-1", "1.preview.internal:80")
    deploy(shoald, tmp_path, "pr-2", "2.preview.internal")  # broken, because the image exposes no port
    cells = ["pr-1", "1 of 1 healthy", "pr", "1.preview.internal", commit[:8], "in 2 days", "Remove"]
    expect(table.locator("tbody tr").first.locator("td")).to_have_text(cells)
    expect(table).to_contain_text("1 of 1 unhealthy")
    expect(stacks).not_to_contain_text("pr-")
    page.set_viewport_size(PHONE)
    expect(button(page, "Remove pr-1")).to_be_in_viewport(ratio=1)
    page.set_viewport_size(DESKTOP)

    table.get_by_role("link", name="pr-2").click()
    expect(page.locator(".findings")).to_contain_text("2.preview.internal")
    open_route(page, "")
    expect(page.get_by_role("region", name="Problems")).to_have_text("Cluster is healthy")

    reload_with_role(page, "view")
    expect(table).to_contain_text("pr-2")
    expect(button(page, "Remove pr-2")).to_have_count(0)

    reload_with_role(page, "deploy")
    id = shoald.call_api("/shoal/v1/cluster/previews")[1]["ID"]
    button(page, "Remove pr-2").click()
    with page.expect_request(f"**/previews/{id}"):
        page.get_by_role("dialog").get_by_role("button", name="Remove").click()
    expect(table).not_to_contain_text("pr-2")

    table.get_by_role("link", name="pr-1").click()
    button(page, "Remove").click()
    page.get_by_role("dialog", name="Remove preview pr-1?").get_by_role("button", name="Remove").click()
    expect(stacks).to_contain_text("shop")
    expect(table).to_have_count(0)


def test_rolled_back_preview_shows_the_commit_that_serves(shoald: Daemon, page: Page, tmp_path: Path) -> None:
    assert shoald.shoal("preview", "create", "blog", "--domain", "blog.internal").returncode == 0
    commit = deploy(shoald, tmp_path, "blog-1", "1.blog.internal:80")
    deploy(shoald, tmp_path, "blog-1", "1.blog.internal:80", crashes=True)

    table = page.get_by_role("table", name="Previews")
    expect(table).to_contain_text("rolled back", timeout=60_000)
    expect(table).to_contain_text(commit[:8])
    assert shoald.shoal("preview", "rm", "blog-1", "blog").returncode == 0
