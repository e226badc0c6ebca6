"""Follows a deploy user's phone at the dashboard's domain, on three managers and with no command after the setup.

The domain resolves to all managers, with the leader first. The leader then loses power while it serves the page.
"""

import json
import shlex
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

import pytest
from playwright.sync_api import Browser, Locator, Page, expect

from examples.lab.host import Host
from examples.lab.layout import OUTSIDE, LabError
from tests.dashboard.browser import CHROMIUM_FLAGS, checked_pages
from tests.dashboard.live_node import button
from tests.harness.dashboard_domain import DomainClient, lab_dashboard_domain
from tests.harness.git_server import GitServer, git_server
from tests.harness.lab import ClusterLab, lab
from tests.harness.machine import run
from tests.harness.wait import until
from tests.harness.webhooks import call_webhook

pytestmark = [pytest.mark.browser_lab, pytest.mark.slow]

PHONE = {"viewport": {"width": 390, "height": 844}, "is_mobile": True, "has_touch": True}
STACK = "shop"
PORT = 8080
TIMEOUT = 300  # seconds
WEB = {
    "build": ".",
    "command": "httpd -f -p 80 -h /www",
    "stop_signal": "SIGKILL",
    "ports": [f"{PORT}:80"],
    "deploy": {"replicas": 2},
}
PROJECT = {"compose.yaml": json.dumps({"services": {"web": WEB}}), "Dockerfile": "FROM busybox\nCOPY index.html /www/"}


class Shop(NamedTuple):
    """Acts as the Git server and as a customer. Both use a manager that keeps its power."""

    lab: ClusterLab
    git: GitServer
    client: DomainClient
    secret: str

    def push(self, release: str) -> None:
        """Push a commit and call the webhook, repeatedly while the managers elect a leader."""
        self.git.repository(STACK).push({"index.html": release}, f"Show {release}")
        until(lambda: call_webhook(self.client, STACK, self.secret) == 202, "the webhook accepts the call", every=1)

    def read_page(self) -> str:
        with suppress(LabError):
            return self.lab.outside("curl", "-sfm5", "--noproxy", "*", f"http://{self.client.address}:{PORT}/")
        return ""

    def wait_until_served(self, release: str) -> None:
        until(lambda: self.read_page() == release, f"the site shows {release}", timeout=TIMEOUT, every=0.5)


def set_up_shop(admin: Host, git: GitServer) -> tuple[str, str]:
    """Return the deploy user's token and the webhook's secret."""
    repository = git.repository(STACK)
    repository.push({**PROJECT, "index.html": "spring"}, "Show spring")
    token = admin.shoal("user", "create", "alice", "--role", "deploy", "--stack", STACK, "--token")
    admin.shoal("stack", "follow", "-p", STACK, "--every", "1h", repository.url)
    admin.shoal("stack", "sync", STACK, timeout=TIMEOUT)
    return token.strip(), admin.shoal("stack", "webhook", "create", STACK).strip()


@contextmanager
def phone_browser(browser: Browser, client: DomainClient, home: Path) -> Iterator[Browser]:
    """Launch another Chromium on the lab's bridge, which uses the lab's DNS server and trusts Pebble's root."""
    database = home / ".pki/nssdb"
    database.mkdir(parents=True)
    (home / "root.pem").write_text(client.roots)
    run("certutil", "-d", f"sql:{database}", "-N", "--empty-password")
    run("certutil", "-d", f"sql:{database}", "-A", "-t", "C,,", "-n", "pebble", "-i", str(home / "root.pem"))

    (home / "resolv.conf").write_text(f"nameserver {OUTSIDE}\n")
    script = 'mount --bind "$HOME/resolv.conf" /etc/resolv.conf && exec chromium "$@"'
    command = ("env", f"HOME={home}", "nsenter", f"--net={client.netns}", "unshare", "--mount", "sh", "-c", script)
    launcher = home / "chromium"
    launcher.write_text(f'#!/bin/sh\nexec {shlex.join(command)} chromium "$@"\n')
    launcher.chmod(0o755)
    flags = [*CHROMIUM_FLAGS, "--no-proxy-server"]
    with closing(browser.browser_type.launch(executable_path=launcher, args=flags)) as instance:
        yield instance


def sign_in(page: Page, token: str) -> str:
    """Return the address of the manager that responded."""
    page.get_by_label("Access token").fill(token)
    with page.expect_response("**/dashboard/session") as response:
        button(page, "Log in").click()
    return response.value.server_addr()["ipAddress"]


def click_link(page: Page, name: str) -> None:
    page.get_by_role("link", name=name, exact=True).first.click()


def find_deploy(page: Page, revision: int) -> Locator:
    deploys = page.get_by_role("list", name="Deploys").get_by_role("listitem")
    return deploys.filter(has=page.get_by_text(f"Revision {revision}", exact=True))


def expect_live(page: Page, shop: Shop, revision: int, release: str) -> None:
    deploy = find_deploy(page, revision)
    expect(deploy).to_contain_text("succeeded", timeout=TIMEOUT * 1000)
    expect(deploy).to_contain_text(f"Show {release}")
    expect(deploy).to_contain_text("serving")
    shop.wait_until_served(release)
    assert page.evaluate("document.documentElement.scrollWidth") <= PHONE["viewport"]["width"]


def roll_back(page: Page, revision: int) -> None:
    button(find_deploy(page, revision), "Roll back").click()
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text("1 to update")  # the plan moves the button
    button(dialog, "Roll back").click()
    expect(dialog).to_be_hidden()


def test_deploy_user_sees_pushes_go_live_and_rolls_back_before_and_after_a_power_loss(
    browser: Browser, tmp_path: Path
) -> None:
    with lab(3, 0) as cluster_lab, git_server(cluster_lab) as git:
        leader = cluster_lab.cluster.leader()
        followers = [host for host in cluster_lab.managers if host is not leader]
        with (
            lab_dashboard_domain(cluster_lab, tmp_path, entries=[leader, *followers]) as client,
            phone_browser(browser, client, tmp_path / "home") as phone,
            checked_pages(phone) as visit,
        ):
            token, secret = set_up_shop(leader, git)
            shop = Shop(cluster_lab, git, client.through(followers[0].ip), secret)

            page = visit(client.url, **PHONE)
            assert sign_in(page, token) == leader.ip
            button(page, "Navigation").click()
            click_link(page, "Stacks")
            click_link(page, STACK)
            click_link(page, "Deploys")
            expect_live(page, shop, 1, "spring")

            shop.push("summer")
            expect_live(page, shop, 2, "summer")
            roll_back(page, 1)
            expect_live(page, shop, 3, "spring")

            leader.kill()
            shop.push("autumn")
            expect_live(page, shop, 4, "autumn")
            expect(page.get_by_text("Connection lost.")).to_be_hidden()
            roll_back(page, 2)
            expect_live(page, shop, 5, "summer")
