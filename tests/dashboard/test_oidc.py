"""Tests sign-in through a real OpenID Connect provider, from the dashboard and from the CLI."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, expect

from tests.dashboard.browser import CHROMIUM_FLAGS, prepare_launcher
from tests.dashboard.live_node import button, running_node
from tests.harness.daemon import REPO, Daemon
from tests.harness.dashboard_domain import HOSTNAME, dashboard_domain
from tests.harness.wait import until

HERE = Path(__file__).parent
PORT = "3000"
ISSUER = f"http://127.0.0.1:{PORT}"

pytestmark = pytest.mark.skipif(
    not (HERE / "node_modules/oidc-provider").exists(), reason="oidc-provider is not installed: run make test-dashboard"
)


@contextmanager
def _provider(shoald: Daemon) -> Iterator[None]:
    redirects = (f"https://{shoald.address}:2376/dashboard/", f"https://{HOSTNAME}/dashboard/", "http://127.0.0.1/")
    command = shoald.inside("node", "provider.js", PORT, "team", *redirects)
    with subprocess.Popen(command, cwd=HERE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as process:
        assert process.stdout is not None
        try:
            assert any("listening" in line for line in process.stdout)
            yield
        finally:
            process.terminate()


def _approve(page: Page, name: str = "") -> None:
    """Grant consent on the provider's pages, logging in first if `name` is given."""
    if name:
        page.locator("[name=login]").fill(name)
        page.locator("[name=password]").fill("any")
        page.locator("button[type=submit]").click()
    page.get_by_role("button", name="Continue").click()


def test_oidc_sign_in_from_dashboard_and_cli(browser: Browser, tmp_path: Path) -> None:
    (tmp_path / "secret").write_text("a secret: 1%\n")
    with running_node() as (shoald, _), _provider(shoald):
        shoald.docker("swarm", "init", "--advertise-addr", shoald.address)
        shoald.stop()
        shoald.flags = (
            *("--hosts", shoald.url, "--hosts", "tcp://0.0.0.0:2376", "--dashboard"),
            *("--oidc-issuer", ISSUER, "--oidc-secret", str(tmp_path / "secret"), "--oidc-groups", "team=view"),
        )
        shoald.start()
        launcher = prepare_launcher(shoald.netns, tmp_path)
        with closing(browser.browser_type.launch(executable_path=launcher, args=CHROMIUM_FLAGS)) as node_browser:
            page = node_browser.new_context(ignore_https_errors=True).new_page()
            page.goto(f"https://{shoald.address}:2376/dashboard/#/nodes")
            button(page, "Sign in with 127.0.0.1").click()
            _approve(page, "ann")
            expect(button(page, "Log out ann")).to_be_visible()
            assert page.url == f"https://{shoald.address}:2376/dashboard/#/nodes"
            page.reload()
            expect(button(page, "Log out ann")).to_be_visible()
            _check_cli_login(shoald, page, tmp_path)
            page.goto(f"https://{shoald.address}:2376/dashboard/")
            shoald.shoal("user", "rm", "--yes", "ann")
            expect(page.get_by_label("Access token")).to_be_visible()


def test_oidc_sign_in_at_the_domain(browser: Browser, tmp_path: Path) -> None:
    (tmp_path / "secret").write_text("a secret: 1%\n")
    flags = ("--oidc-issuer", ISSUER, "--oidc-secret", str(tmp_path / "secret"), "--oidc-groups", "team=view")
    audit_log = tmp_path / "audit.log"
    with running_node(*flags, "--audit-log", str(audit_log)) as (shoald, _), _provider(shoald):
        shoald.docker("swarm", "init", "--advertise-addr", shoald.address)
        launcher = prepare_launcher(shoald.netns, tmp_path)
        with dashboard_domain(shoald, tmp_path) as client:
            invalid = {"code": "invalid", "verifier": "v" * 43, "nonce": "n", "redirect": f"{client.url}/dashboard/"}
            assert client.request("POST", "/shoal/v1/sign-in", invalid).status == 401

            arguments = [*CHROMIUM_FLAGS, *client.browser_arguments]
            with closing(browser.browser_type.launch(executable_path=launcher, args=arguments)) as node_browser:
                page = node_browser.new_context().new_page()
                page.goto(client.url)
                button(page, "Sign in with 127.0.0.1").click()
                _approve(page, "ann")
                expect(button(page, "Log out ann")).to_be_visible()
                until(lambda: '"user":"ann"' in audit_log.read_text(), "the audit log names the user")
                other = page.context.new_page()
                other.goto(client.url)
                expect(button(other, "Log out ann")).to_be_visible()

                (session,) = shoald.call_api("/shoal/v1/cluster/users/ann/tokens")
                assert datetime.fromisoformat(session["Until"]) <= datetime.now(UTC) + timedelta(hours=8)
                assert shoald.shoal("swarm", "ca", "--rotate").returncode == 0
                expect(other.get_by_label("Access token")).to_be_visible()


def _check_cli_login(shoald: Daemon, page: Page, directory: Path) -> None:
    """Run `shoal login`, completing the browser flow in `page`."""
    ca_file = directory / "ca.pem"
    ca_file.write_text(shoald.docker("swarm", "ca"))
    server = f"tcp://{shoald.address}:2376"
    shoal = [*shoald.inside(sys.executable, "-m", "shoal")]
    environment = {**os.environ, "SHOAL_CONFIG": str(directory / "shoal")}
    for name in ("DISPLAY", "WAYLAND_DISPLAY"):
        environment.pop(name, None)
    command = [*shoal, "--tlscacert", str(ca_file), "--context", "team", "login", server]
    with subprocess.Popen(
        command, cwd=REPO, env=environment, text=True, stdout=subprocess.PIPE, stderr=subprocess.PIPE
    ) as process:
        assert process.stderr is not None
        url = next(line.strip() for line in process.stderr if ISSUER in line)
        page.goto(url)
        _approve(page)
        expect(page.get_by_text("You are signed in to the cluster.")).to_be_visible()
        output, _ = process.communicate(timeout=60)
    assert output == "Signed in as ann. Use `shoal --context team` to access the cluster.\n"

    def run_cli(*arguments: str) -> subprocess.CompletedProcess[str]:
        options = {"cwd": REPO, "env": environment, "capture_output": True, "text": True, "check": False}
        return subprocess.run([*shoal, "--context", "team", *arguments], **options)

    assert json.loads(run_cli("node", "ls", "--json").stdout.splitlines()[0])
    assert "user ann (role view) is not allowed to" in run_cli("service", "rm", "none").stderr
    assert shoald.shoal("user", "tokens", "ann", "--format", "{{.Kind}}").stdout.split() == ["dashboard", "login"]
