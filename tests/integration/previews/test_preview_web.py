"""Tests the routes and certificates of previews, with real HAProxy and Pebble."""

import base64
import hashlib
import json
import subprocess
from pathlib import Path
from typing import Any

import pytest

from tests.harness.daemon import Daemon
from tests.harness.pebble import pebble
from tests.harness.served_certificate import served_certificate
from tests.harness.wait import until

pytestmark = [pytest.mark.long, pytest.mark.usefixtures("services")]

# Responds with the request's headers.
SERVER = r"""
cat >/respond <<'END'
headers=$$(while read -r line && [ $${#line} -gt 1 ]; do echo "$$line"; done)
printf 'HTTP/1.0 200 OK\r\nContent-Length: %s\r\n\r\n%s' $${#headers} "$$headers"
END
exec nc -ll -p 80 -e sh /respond
"""
NOINDEX = "x-robots-tag: noindex"


def htpasswd(user: str) -> str:
    return f"{user}:{{SHA}}{base64.b64encode(hashlib.sha1(b'secret').digest()).decode()}"


def run(shoald: Daemon, *arguments: str, stdin: str | None = None) -> str:
    result = shoald.shoal(*arguments, stdin=stdin)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout + result.stderr


def deploy(shoald: Daemon, directory: Path, name: str, *routes: dict[str, Any], **fields: Any) -> str:
    web = {"image": "busybox", "command": ["sh", "-c", SERVER], "stop_signal": "SIGKILL", **fields}
    web["x-shoal"] = {"web": [{"port": 80, **route} for route in routes]}
    file = directory / "compose.yaml"
    file.write_text(json.dumps({"services": {"web": web}}))
    return run(shoald, "up", "-f", str(file), "-p", name, "--wait")


def fetch(shoald: Daemon, url: str, status: int, user: str = "") -> str:
    """Wait for a response with this status, and return its headers and body."""
    login = ("--user", f"{user}:secret") if user else ()
    command = shoald.inside("curl", "-ski", "--max-time", "10", "--connect-to", "::127.0.0.1:", *login, url)

    def request() -> str:
        return subprocess.run(command, capture_output=True, text=True, check=False).stdout

    until(lambda: request().split()[1:2] == [str(status)], request)
    return request()


def test_routes_send_noindex_and_follow_the_password_of_the_group(shoald: Daemon, tmp_path: Path) -> None:
    run(shoald, "web", "update", "--labels", "traefik")
    run(shoald, "preview", "create", "pr", "--domain", "pr.internal")
    main = {"address": "1.pr.internal", "redirect_from": ["www-1.pr.internal"], "headers": {"x-robots-tag": "all"}}
    admin = {"address": "admin-1.pr.internal", "basic_auth_users": [htpasswd("own")]}
    labels = {
        "traefik.enable": "true",
        "traefik.http.routers.api.rule": "Host(`api-1.pr.internal`)",
        "traefik.http.routers.api.tls": "true",
        "traefik.http.services.api.loadbalancer.server.port": "80",
    }
    deploy(shoald, tmp_path, "pr-1", main, admin, labels=labels)
    statuses = {"https://1.pr.internal": 200, "https://api-1.pr.internal": 200, "https://www-1.pr.internal": 308}
    for url, status in (statuses | {"http://1.pr.internal": 308, "https://admin-1.pr.internal": 401}).items():
        assert NOINDEX in fetch(shoald, url, status)
    assert "location: https://1.pr.internal/a?b\n" in fetch(shoald, "https://www-1.pr.internal/a?b", 308)
    assert "authorization" in fetch(shoald, "https://1.pr.internal", 200, "team")

    run(shoald, "secret", "create", "password", "-", stdin=htpasswd("team"))
    run(shoald, "preview", "create", "pr", "--basic-auth", "password")
    for url in ("https://1.pr.internal", "https://api-1.pr.internal"):
        assert NOINDEX in fetch(shoald, url, 401)
        assert NOINDEX in fetch(shoald, url, 200, "team")
    assert "authorization" not in fetch(shoald, "https://1.pr.internal", 200, "team")
    fetch(shoald, "http://www-1.pr.internal", 308)  # the password is never requested without TLS

    for user in ("own", "team"):
        fetch(shoald, "https://admin-1.pr.internal", 503, user)
    assert "closed because" in shoald.shoal("status", "-p", "pr-1").stdout
    assert "1 with problems" in run(shoald, "status", "--all")
    assert "password of preview group pr" in shoald.shoal("secret", "rm", "password").stderr
    assert "could read" in shoald.shoal("preview", "create", "pr", "--secret", "password").stderr

    assert "https://2.pr.internal" in deploy(shoald, tmp_path, "pr-2", {"address": "2.pr.internal"})
    fetch(shoald, "https://2.pr.internal", 401)
    run(shoald, "preview", "rm", "pr-1", "pr-2")
    run(shoald, "preview", "rm", "pr")
    run(shoald, "secret", "rm", "password")


def test_removed_preview_still_counts_against_the_certificate_budget(shoald: Daemon, tmp_path: Path) -> None:
    def describe_routes() -> str:
        return shoald.shoal("web", "ls").stdout

    with pebble(tmp_path, prefix=tuple(shoald.inside())) as ca:
        roots = tmp_path / "roots.pem"
        roots.write_text(ca.roots)
        run(shoald, "web", "update", "--acme", ca.directory, "--acme-roots", str(roots))
        run(shoald, "secret", "create", "team", "-", stdin=htpasswd("team"))
        create = ("preview", "create", "tls", "--domain", "example.com", "--basic-auth", "team", "--max-certificates")
        run(shoald, *create, "1")
        deploy(shoald, tmp_path, "tls-1", {"address": "1.example.com"})
        until(lambda: "Pebble" in served_certificate(shoald, "1.example.com"), describe_routes, timeout=90)
        run(shoald, "preview", "rm", "tls-1")

        assert "limit of 1 per week" in deploy(shoald, tmp_path, "tls-2", {"address": "2.example.com"})
        run(shoald, *create, "2")
        until(lambda: "Pebble" in served_certificate(shoald, "2.example.com"), describe_routes, timeout=90)
        run(shoald, "preview", "rm", "tls-2")
