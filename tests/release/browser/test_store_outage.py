"""Tests that a remote user with a token learns why the store is unavailable, from `status`, `doctor` and the dashboard."""

import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

import pytest
from playwright.sync_api import expect

from tests.dashboard.browser import checked_pages, chromium, prepare_launcher
from tests.harness.cluster import LONG_HEARTBEAT_FLAGS, daemon_cluster
from tests.harness.daemon import REPO, Daemon
from tests.harness.etcd import etcd

pytestmark = pytest.mark.slow


def check_outage_is_named(node: Daemon, directory: Path, start_outage: Callable[[], object], cause: str) -> None:
    node.stop()
    node.flags = (*node.flags, "--hosts", node.url, "--hosts", "tcp://127.0.0.1:2376", "--dashboard")
    node.start()
    token = node.shoal("user", "create", "ann", "--role", "admin", "--token").stdout.strip()
    (directory / "ca.pem").write_text(node.call_api("/swarm")["TLSInfo"]["TrustRoot"])
    variables = "SHOAL_HOST=tcp://127.0.0.1:2376", f"SHOAL_CERT_PATH={directory}", f"SHOAL_TOKEN={token}"
    launcher = prepare_launcher(node.netns, directory)

    with chromium(str(launcher)) as browser, checked_pages(browser) as visit:
        page = visit("https://127.0.0.1:2376/dashboard/", ignore_https_errors=True)
        page.get_by_label("Access token").fill(token)
        page.keyboard.press("Enter")
        page.get_by_text("Overview").first.wait_for()

        start_outage()
        started_at = time.monotonic()
        for command in ("status", "dashboard", "doctor", "status"):
            if command == "dashboard":
                expect(page.locator(".connection-banner")).to_contain_text(cause, timeout=30_000)
            else:
                argv = node.inside("env", *variables, sys.executable, "-m", "shoal", command)
                result = subprocess.run(argv, capture_output=True, text=True, cwd=REPO, timeout=120, check=False)
                output = " ".join((result.stdout + result.stderr).split())
                assert (result.returncode, cause in output) == (1, True), output
            sys.stdout.write(f"{command}: {time.monotonic() - started_at:.1f} s after the outage began\n")

        page.reload()
        page.get_by_text(cause).first.wait_for()


def test_stopped_etcd_is_named(tmp_path: Path) -> None:
    with daemon_cluster(1, 0, *LONG_HEARTBEAT_FLAGS) as cluster, etcd(inside=cluster[0].inside()) as server:
        assert cluster[0].shoal("cluster", "migrate", "--to", server.store).returncode == 0
        check_outage_is_named(cluster[0], tmp_path, server.kill, f"etcd at {server.urls[0]} is unavailable")


def test_lost_quorum_is_named(tmp_path: Path) -> None:
    with daemon_cluster(2, 0, *LONG_HEARTBEAT_FLAGS) as cluster:
        check_outage_is_named(cluster[0], tmp_path, cluster[1].kill, "does not have a leader")
