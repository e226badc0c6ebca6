"""Tests the Users page against a real manager, and runs the commands that it shows."""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from playwright.sync_api import Locator, Page, expect

from common.protocol.users_api import credential_digest
from tests.dashboard.live_node import button, open_route
from tests.harness.daemon import REPO, Daemon, daemon
from tests.harness.wait import until

INITIAL_ROUTE = "users"
USERS_PATH = "/shoal/v1/cluster/users"
ACCESS_PATH = "/shoal/v1/cluster/api"


@pytest.fixture(scope="module")
def shoald() -> Iterator[Daemon]:
    with daemon() as node:
        node.docker("swarm", "init", "--advertise-addr", node.address)
        yield node


@pytest.fixture(autouse=True)
def remove_access(shoald: Daemon) -> Iterator[None]:
    yield
    for user in shoald.call_api(USERS_PATH):
        shoald.call_api(f"{USERS_PATH}/{user['ID']}?force=1", "DELETE")
    assert shoald.shoal("cluster", "api", "disable").returncode == 0
    until(lambda: not shoald.call_api("/shoal/v1/address")["IsListening"], "the port is closed")


def shown_text(page: Page, label: str) -> Locator:
    return page.get_by_role("group", name=label, exact=True).locator("pre")


def expect_rejected_field(page: Page, label: str, message: str) -> None:
    page.keyboard.press("Enter")
    field = page.get_by_role("dialog").get_by_label(label, exact=True)
    expect(field.locator("..").get_by_role("alert")).to_contain_text(message)
    expect(field).to_be_focused()


def run_in_new_shell(shoald: Daemon, home: Path, script: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
    """Run a script on a teammate's machine, which keeps nothing between shells but its home directory."""
    client = home / "shoal"
    client.write_text(f'#!/bin/sh\nexec {sys.executable} -m shoal "$@"\n')
    client.chmod(0o755)
    command = ["nsenter", f"--net=/run/netns/{shoald.outside}", "bash", "-c", script]
    env = {"HOME": str(home), "PATH": f"{home}:{os.environ['PATH']}", "PYTHONPATH": str(REPO)}
    return subprocess.run(command, input=stdin, env=env, capture_output=True, text=True, timeout=120, check=False)


def connect_client(shoald: Daemon, home: Path, commands: str, token: str) -> Path:
    """Run the shown commands, check that only their script uses the token, and return that script."""
    for answer in ("mistyped", token, ""):
        result = run_in_new_shell(shoald, home, f"{commands} && set", stdin=f"{answer}\n")
        assert result.returncode == 0, result.stderr
        assert token not in result.stdout

    (directory,) = (home / ".shoal").iterdir()
    launcher = directory / "shoal"
    assert str(launcher) in result.stdout
    assert (directory / "token").stat().st_mode & 0o777 == 0o600

    result = run_in_new_shell(shoald, home, f"SHOAL_CONTEXT=other {launcher} service ls")
    assert result.returncode == 0, result.stderr
    assert "conflicting options" in run_in_new_shell(shoald, home, f"{launcher} --context other service ls").stderr
    return launcher


@contextmanager
def occupied_api_port(shoald: Daemon) -> Iterator[None]:
    script = "import socket, sys; server = socket.create_server(('', 2376)); print(flush=True); sys.stdin.read()"
    with subprocess.Popen(
        shoald.inside(sys.executable, "-c", script), stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as process:
        assert process.stdout.readline()
        yield


def test_new_user_connects_with_the_shown_commands_until_removed(page: Page, shoald: Daemon, tmp_path: Path) -> None:
    button(page, "Add user").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Domains").fill("shop.localhost/admin")
    for label, message, correction in (
        ("Name", "invalid user name", "alice"),
        ("Stacks", "at least one stack", "shop, blog"),
        ("Domains", "only a hostname", "*.shop.localhost"),
    ):
        expect_rejected_field(page, label, message)
        dialog.get_by_label(label).fill(correction)
    create_command = shown_text(page, "Equivalent command").text_content()
    page.keyboard.press("Enter")

    token = shown_text(page, "Token").inner_text()
    expect(dialog).to_contain_text("No manager accepts remote connections yet")
    page.mouse.click(2, 2)
    for _ in range(3):
        page.keyboard.press("Escape")
    expect(shown_text(page, "Token")).to_be_visible()
    open_route(page, "nodes")
    expect(dialog).to_be_hidden()
    page.go_back()
    expect(shown_text(page, "Token")).to_have_text(token)
    commands = shown_text(page, "Connect a client").inner_text()
    button(page, "I have saved the token").click()
    expect(dialog).to_be_hidden()
    expect(page.get_by_role("row", name="alice deploy blog, shop *.shop.localhost")).to_be_visible()
    storage = page.evaluate("JSON.stringify([localStorage, sessionStorage])")
    assert token not in page.content() + page.url + storage + commands + shoald.log.read_text()
    assert not shoald.call_api(ACCESS_PATH)["IsEnabled"]

    result = run_in_new_shell(shoald, tmp_path, f"shoal -H {shoald.url} cluster api enable")
    assert result.returncode == 0, result.stderr
    launcher = connect_client(shoald, tmp_path, commands, token)

    button(page, "Connect alice").click()
    expect(shown_text(page, "Connect a client")).to_have_text(commands)
    button(page, "Close").click()
    spec = shoald.call_api(f"{USERS_PATH}/alice")["Spec"]
    button(page, "Remove alice").click()
    expect(shown_text(page, "Equivalent command")).to_have_text("shoal user rm alice")
    button(page, "Remove").click()
    expect(page.get_by_text("No users")).to_be_visible()
    until(lambda: "token" in run_in_new_shell(shoald, tmp_path, f"{launcher} service ls").stderr, "access ends")

    run_in_new_shell(shoald, tmp_path, f"SHOAL_HOST={shoald.url} {create_command}")
    assert shoald.call_api(f"{USERS_PATH}/alice")["Spec"] == spec


def test_edit_sends_what_the_shown_command_does(page: Page, shoald: Daemon, tmp_path: Path) -> None:
    before = {"Name": "alice", "Role": "deploy", "Stacks": ["blog", "shop"], "Web": ["*.shop.localhost"]}
    shoald.call_api(USERS_PATH, "POST", body=before)
    page.reload()
    button(page, "Edit alice").click()
    dialog = page.get_by_role("dialog")
    expect(button(page, "Save")).to_be_disabled()
    dialog.get_by_label("Domains").fill("")
    dialog.get_by_label("Stacks").fill("")
    expect_rejected_field(page, "Stacks", "at least one stack")
    dialog.get_by_label("Stacks").fill("shop")
    expect(dialog).to_contain_text("alice can no longer deploy blog.")
    command = shown_text(page, "Equivalent command").text_content()
    button(page, "Save").click()
    expect(page.get_by_text("Updated alice.")).to_be_visible()
    after = before | {"Stacks": ["shop"], "Web": []}
    assert shoald.call_api(f"{USERS_PATH}/alice")["Spec"] == after

    shoald.call_api(f"{USERS_PATH}/alice/update", "POST", body=before)
    run_in_new_shell(shoald, tmp_path, f"SHOAL_HOST={shoald.url} {command}")
    assert shoald.call_api(f"{USERS_PATH}/alice")["Spec"] == after

    button(page, "Edit alice").click()
    dialog.get_by_label("Role").select_option("view")
    expect(shown_text(page, "Equivalent command")).to_have_text("shoal user update alice --role view")
    button(page, "Save").click()
    expect(page.get_by_role("row", name="alice view")).to_be_visible()


def test_last_admin_needs_consent(page: Page, shoald: Daemon) -> None:
    shoald.call_api(USERS_PATH, "POST", body={"Name": "ann", "Role": "admin"})
    page.reload()
    dialog = page.get_by_role("dialog")
    button(page, "Edit ann").click()
    dialog.get_by_label("Role").select_option("view")
    expect(dialog).to_contain_text("Without ann, no admin can sign in")
    expect(button(page, "Save")).to_be_disabled()
    button(page, "Cancel").click()

    button(page, "Remove ann").click()
    expect(button(page, "Remove")).to_be_disabled()
    dialog.get_by_label("Go ahead anyway").check()
    button(page, "Remove").click()
    expect(page.get_by_text("No users")).to_be_visible()


def test_replacing_a_token_names_the_credentials_that_stay_valid(page: Page, shoald: Daemon) -> None:
    shoald.call_api(USERS_PATH, "POST", body={"Name": "ci", "Role": "view"})
    shoald.call_api(f"{USERS_PATH}/ci/tokens", "POST", body={"Name": "nightly"})
    page.reload()
    button(page, "Replace token of ci").click()
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text("These credentials stay valid: the token “nightly”.")
    expect(shown_text(page, "Equivalent command")).to_have_text("shoal user renew ci --token")
    button(page, "Replace token").click()

    digest = credential_digest(shown_text(page, "Token").inner_text().encode())
    expect(dialog).to_contain_text("set up “Dashboard domain”")
    button(page, "I have saved the token").click()
    unnamed, named = shoald.call_api(f"{USERS_PATH}/ci/tokens")
    assert digest.hex().startswith(unnamed["ID"])
    assert named["Name"] == "nightly"


def test_remote_access_needs_confirmation_and_reports_a_busy_port(page: Page, shoald: Daemon) -> None:
    managers = page.get_by_role("table", name="Managers")
    expect(managers).to_contain_text("Disabled")
    spec = shoald.call_api("/swarm")["Spec"]
    button(page, "Enable remote access").click()
    page.get_by_label("Port", exact=True).fill("2377")
    expect_rejected_field(page, "Port", "choose another port")
    assert shoald.call_api("/swarm")["Spec"] == spec

    with occupied_api_port(shoald):
        page.get_by_label("Port", exact=True).fill("2376")
        expect(shown_text(page, "Equivalent command")).to_have_text("shoal cluster api enable --port 2376")
        button(page, "Enable").click()
        expect(managers).to_contain_text("Not listening")
        expect(managers).to_contain_text("Address already in use")

        button(page, "Change port").click()
        page.get_by_label("Port", exact=True).fill("8376")
        button(page, "Change").click()
        expect(managers.get_by_role("row", name=f"tcp://{shoald.address}:8376 Listening")).to_be_visible()
    labels = {**spec.get("Labels", {}), "shoal.api.port": "8376"}
    assert shoald.call_api("/swarm")["Spec"] == {**spec, "Labels": labels}


def test_certificate_of_a_former_root_is_shown_as_invalid(page: Page, shoald: Daemon, tmp_path: Path) -> None:
    context = ("--host", "tcp://localhost:2376", "-o", str(tmp_path / "context"))
    assert shoald.shoal("user", "create", "anna", "--role", "view", *context).returncode == 0
    assert shoald.shoal("swarm", "ca", "--rotate").returncode == 0
    page.reload()
    expect(page.get_by_role("table", name="Users")).to_contain_text("The certificate is invalid")
