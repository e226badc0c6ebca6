"""Tests the buttons of problems, registry credentials and the uses of secrets, in Chromium on a real node."""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from playwright.sync_api import Locator, Page, expect

from tests.dashboard import private_repository
from tests.dashboard.live_node import button, open_route, running_node
from tests.harness.daemon import Daemon
from tests.harness.git_repository import GitRepository
from tests.harness.ports import free_port
from tests.harness.registry import docker_registry
from tests.harness.services import SLEEP, Services
from tests.harness.wait import until

INITIAL_ROUTE = ""  # the fixture `page` starts at the overview
PASSWORD = "hush-password"


@pytest.fixture(scope="module")
def shoald() -> Iterator[Daemon]:
    with running_node() as (daemon, _):
        daemon.docker("swarm", "init", "--advertise-addr", "127.0.0.1")
        yield daemon


@pytest.fixture
def services(shoald: Daemon) -> Iterator[Services]:
    with closing(Services(shoald)) as client:
        yield client
        client.remove_all()


@pytest.fixture
def registry(shoald: Daemon, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """Run a private registry with the image app:1, for which neither the node nor the client has credentials."""
    port = free_port()
    name = f"localhost:{port}"
    with docker_registry(shoald, port, account=("robot", PASSWORD)):
        monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path / "pusher"))
        shoald.docker("tag", "busybox", f"{name}/app:1")
        assert shoald.shoal("login", "-u", "robot", "--password-stdin", name, stdin=PASSWORD).returncode == 0
        assert shoald.shoal("push", f"{name}/app:1").returncode == 0
        shoald.docker("rmi", f"{name}/app:1")
        monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path / "nobody"))
        yield name


@pytest.fixture
def repository_url(shoald: Daemon, registry: str, tmp_path: Path) -> Iterator[str]:
    """Serve a private repository whose project uses the registry's image. The secret git-token gives access."""
    repository = GitRepository(tmp_path / "site")
    repository.commit(
        {"compose.yaml": f"services: {{web: {{image: '{registry}/app:1', init: true, command: [httpd, -f]}}}}"}
    )
    token = repository.directory / ".git" / "token"
    token.write_text("hush-token")
    shoald.docker("secret", "create", "git-token", str(token))
    command = shoald.inside(sys.executable, private_repository.__file__)
    with subprocess.Popen(
        command, cwd=token.parent, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True
    ) as server:
        try:
            yield server.stdout.readline().strip()
        finally:
            server.terminate()


def find_problem(page: Page, text: str) -> Locator:
    return page.get_by_role("region", name="Problems").get_by_role("listitem").filter(has_text=text)


def store_password(page: Page, password: str) -> None:
    page.get_by_label("Username", exact=True).fill("robot")
    page.get_by_label("Password or token").fill(password)
    expect(page.get_by_role("dialog")).not_to_contain_text(password)
    button(page, "Verify and store").click()


def test_denied_pull_is_fixed_with_its_button(page: Page, shoald: Daemon, services: Services, registry: str) -> None:
    shoald.docker("service", "create", "-d", "--name", "app", "--stop-signal", "KILL", f"{registry}/app:1", *SLEEP)
    problem = find_problem(page, f"{registry} denied access to an image of service app.")
    expect(problem.get_by_text("pull access denied")).to_be_hidden()
    problem.get_by_role("link").click()
    expect(page.locator(".notice")).not_to_contain_text("`")
    button(page, "Store credentials").click()
    dialog = page.get_by_role("dialog")
    expect(dialog.get_by_label("Registry", exact=True)).to_have_value(registry)

    store_password(page, "hush-wrong")
    expect(dialog.get_by_role("alert")).to_contain_text("401")
    assert shoald.call_api("/shoal/v1/cluster/accounts") == []
    dialog.get_by_label("deploy users").check()
    store_password(page, PASSWORD)
    expect(page.locator(".toast")).to_contain_text(f"All nodes can now pull service images from {registry}.")
    services.until_running("app", 1)

    open_route(page, "images")
    button(page, f"Replace {registry}").click()
    expect(dialog.get_by_label("deploy users")).to_be_checked()
    dialog.get_by_label("Registry", exact=True).fill("not a registry")
    store_password(page, PASSWORD)
    expect(dialog.get_by_label("Registry", exact=True)).to_have_attribute("aria-invalid", "true")
    button(dialog, "Cancel").click()
    button(page, f"Remove {registry}").click()
    expect(dialog).to_contain_text("New tasks of app may fail")
    dialog.get_by_label(f"Type {registry} to confirm").fill(registry)
    button(dialog, "Remove").click()
    expect(page.get_by_text(f"Removed the credentials for {registry}.")).to_be_visible()
    assert shoald.call_api("/shoal/v1/cluster/accounts") == []


def test_active_alert_has_the_button_of_its_problem(
    page: Page, shoald: Daemon, services: Services, registry: str
) -> None:
    added = shoald.shoal("notify", "add", "--after", "0s", "ops", f"http://127.0.0.1:{free_port()}/hook")
    assert added.returncode == 0, added.stderr
    shoald.docker("service", "create", "-d", "--name", "app", f"{registry}/app:1", *SLEEP)
    until(lambda: "denied" in str(shoald.call_api("/shoal/v1/cluster/receivers")), "the alert is active")
    open_route(page, "notify")
    alerts = page.get_by_role("region", name="Active alerts")
    expect(alerts).to_contain_text(f"{registry} denied access to an image of service app.")
    expect(alerts.get_by_text("pull access denied")).to_be_hidden()
    button(alerts, "Store credentials").click()
    expect(page.get_by_role("dialog").get_by_label("Registry", exact=True)).to_have_value(registry)
    shoald.shoal("notify", "rm", "ops")


def test_followed_stack_gets_credentials_and_its_token_is_in_use(
    page: Page, shoald: Daemon, services: Services, registry: str, repository_url: str
) -> None:
    # Only the admin role can use a registry on loopback.
    shoald.shoal("stack", "follow", "--admin", "-p", "site", "--secret", "git-token", repository_url)
    problem = find_problem(page, "denied access to an image of stack site.")
    expect(problem).not_to_contain_text("Error response from daemon")
    button(problem, "Store credentials").click()
    page.get_by_label("Registry", exact=True).fill(registry)
    store_password(page, PASSWORD)
    expect(page.get_by_role("dialog")).to_have_count(0)
    shoald.shoal("stack", "sync", "site")
    services.until_running("site_web", 1)

    assert "repository" in shoald.shoal("who-uses", "git-token").stdout
    assert shoald.shoal("who-uses", "--quiet", "git-token").stdout == ""
    open_route(page, "secrets")
    expect(page.get_by_role("row", name="git-token")).to_contain_text("site (Git access)")
    button(page, "Remove git-token").click()
    expect(page.get_by_role("dialog")).to_contain_text("Stack site reads its Git repository with it")
    expect(button(page.get_by_role("dialog"), "Remove")).to_be_disabled()
    page.get_by_label("Type git-token to confirm").fill("git-token")
    expect(button(page.get_by_role("dialog"), "Remove")).to_be_enabled()
    button(page, "Cancel").click()
    assert shoald.shoal("secret", "rm", "git-token").returncode == 0
    shoald.shoal("stack", "follow", "--stop", "site")
    shoald.shoal("registry", "logout", registry)


def test_paused_update_is_rolled_back_with_its_button(page: Page, shoald: Daemon, services: Services) -> None:
    services.create("web")
    services.until_running("web", 1)
    shoald.docker("service", "update", "-d", "--args", "sh -c 'echo \\`no\\` database; exit 1'", "web")
    problem = find_problem(page, "The update is paused.")
    expect(problem).not_to_contain_text("shoal service")
    expect(problem.get_by_role("link").first).to_have_css("font-weight", "400")
    button(problem, "Roll back").click()
    button(page.get_by_role("dialog"), "Roll back").click()
    expect(page.locator(".toast")).to_contain_text("Rolling back web.")
    expect(problem).to_have_count(0)


def test_canary_is_approved_with_its_button(page: Page, shoald: Daemon, services: Services) -> None:
    shoald.docker("service", "create", "-d", "--name", "shop", "--replicas=2", "--stop-signal=KILL", "busybox", *SLEEP)
    services.until_running("shop", 2)
    shoald.shoal("service", "update", "-d", "--update-canary", "1", "--env-add", "NEW=1", "shop")
    problem = find_problem(page, "An update of service shop awaits approval.")
    expect(page.locator(".overview-converging")).to_have_text("1 rollout in progress: shop (awaiting approval)")
    button(problem, "Approve").click()
    expect(page.locator(".toast")).to_contain_text("Approved.")
    expect(problem).to_have_count(0)


def test_rejected_credentials_are_replaced_with_their_button(page: Page, shoald: Daemon) -> None:
    port = free_port()
    name = f"localhost:{port}"
    with docker_registry(shoald, port, account=("robot", "hush-old")):
        shoald.shoal("registry", "login", "--username", "robot", "--password-stdin", name, stdin="hush-old")
    with docker_registry(shoald, port, account=("robot", PASSWORD)):
        shoald.stop()
        shoald.start()  # a new leader checks all credentials
        problem = find_problem(page, f"The stored credentials for {name} do not work.")
        button(problem, "Replace credentials").click()
        expect(page.get_by_label("Username", exact=True)).to_have_value("robot")
        store_password(page, PASSWORD)
        expect(page.locator(".toast")).to_contain_text("except for the services of deploy users")
        expect(problem).to_have_count(0)
    shoald.shoal("registry", "logout", name)
