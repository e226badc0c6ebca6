"""Tests `shoal cluster dashboard` on a single node, with a real ACME server (Pebble) and HAProxy."""

import subprocess
from pathlib import Path

from tests.harness.daemon import Daemon, daemon
from tests.harness.pebble import pebble
from tests.harness.wait import until

HOST = "shoal.example.com"
DOMAIN_PATH = "/shoal/v1/cluster/dashboard"
WEB_SETTINGS_PATH = "/shoal/v1/cluster/web/settings"


def run_command(node: Daemon, *arguments: str) -> str:
    result = node.shoal(*arguments)
    assert result.returncode == 0, result.stderr
    return result.stdout + result.stderr


def read_served_key(node: Daemon) -> str:
    """Return the public key that the domain presents, or ""."""
    script = f"openssl s_client -connect 127.0.0.1:443 -servername {HOST} </dev/null | openssl x509 -noout -pubkey"
    return subprocess.run(
        node.inside("sh", "-c", script), capture_output=True, text=True, timeout=30, check=False
    ).stdout


def test_domain_is_enabled_renewed_rekeyed_and_disabled(tmp_path: Path) -> None:
    with daemon() as node, pebble(tmp_path, prefix=tuple(node.inside())) as ca:
        roots = tmp_path / "roots.pem"
        roots.write_text(ca.roots)
        run_command(node, "web", "update", "--acme", ca.directory, "--acme-roots", str(roots))
        assert "has no domain" in run_command(node, "cluster", "dashboard", "status")

        output = run_command(node, "cluster", "dashboard", "enable", HOST)
        assert f"Every user's token is now usable at https://{HOST}, from any address." in output
        assert "only at nodes that you trust" in output
        assert f"The dashboard is at https://{HOST}" in output
        assert "Pebble" in run_command(node, "cluster", "dashboard", "status")
        first_key = until(lambda: read_served_key(node), "the domain is served")

        run_command(node, "web", "renew", HOST)
        until(lambda: read_served_key(node) not in ("", first_key), "the certificate is renewed", timeout=90)
        renewed_key = read_served_key(node)

        account = node.call_api(WEB_SETTINGS_PATH)["Account"]
        assert f"The dashboard is at https://{HOST}" in run_command(node, "cluster", "dashboard", "replace-key")
        assert until(lambda: read_served_key(node), "the domain is served again") not in (first_key, renewed_key)
        assert node.call_api(WEB_SETTINGS_PATH)["Account"] not in ("", account)

        run_command(node, "cluster", "dashboard", "enable", HOST, "--allow", "127.0.0.0/8")
        assert "from 127.0.0.0/8" in run_command(node, "cluster", "dashboard", "enable", HOST)
        assert "from any address" in run_command(node, "cluster", "dashboard", "enable", HOST, "--allow", "")

        run_command(node, "cluster", "dashboard", "disable")
        until(lambda: not read_served_key(node), "the domain is no longer served")
        audit = run_command(node, "events", "--audit", "--since", "1h", "--until", "0s")
        assert audit.count("DashboardDomain") == 5, audit  # the repeated `enable` has changed nothing


def test_enable_says_why_there_is_no_certificate() -> None:
    with daemon() as node:
        run_command(node, "web", "update", "--acme", "https://127.0.0.1:9/directory")
        output = run_command(node, "cluster", "dashboard", "enable", HOST)
        assert f"shoal web renew {HOST}" in output
        assert "There is no certificate yet" in output
        assert f"dashboard at {HOST}" in node.shoal("status").stdout
