"""Tests the webhook of a followed stack on one daemon, at a domain with HAProxy and Pebble."""

import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from common.protocol.webhook_api import WEBHOOK_SECRET_PATH
from tests.harness.daemon import Daemon, daemon
from tests.harness.dashboard_domain import HOSTNAME, DomainClient, dashboard_domain
from tests.harness.git_repository import GitRepository
from tests.harness.machine import run
from tests.harness.manual import parse_blocks
from tests.harness.wait import until
from tests.harness.webhooks import call_webhook

STACK_PATH = "/shoal/v1/cluster/stacks/shop"
GIT_URL = "http://127.0.0.1:8000/"  # in the daemon's own network namespace


@pytest.fixture(scope="module")
def audit_log(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("audit") / "audit.log"


@pytest.fixture(scope="module")
def shoald(audit_log: Path) -> Iterator[Daemon]:
    with daemon("--audit-log", str(audit_log)) as instance:
        instance.docker("swarm", "init", "--advertise-addr", instance.address)
        yield instance
        assert "Traceback" not in instance.log.read_text()


@pytest.fixture(scope="module")
def client(shoald: Daemon, tmp_path_factory: pytest.TempPathFactory) -> Iterator[DomainClient]:
    """Provide a client that is not on the domain's allow list."""
    with dashboard_domain(shoald, tmp_path_factory.mktemp("pebble")) as domain_client:
        shoal(shoald, "cluster", "dashboard", "enable", HOSTNAME, "--allow", "203.0.113.0/24")
        until(lambda: domain_client.request("GET", "/dashboard/").status == 403, "the allow list applies")
        yield domain_client


@pytest.fixture(scope="module")
def repository(shoald: Daemon, tmp_path_factory: pytest.TempPathFactory) -> Iterator[GitRepository]:
    source = GitRepository(tmp_path_factory.mktemp("repository"))
    commit_release(source, 1)
    command = ("-m", "http.server", "-b", "127.0.0.1", "-d", str(source.directory / ".git"), "8000")
    with subprocess.Popen(shoald.inside(sys.executable, *command), stderr=subprocess.DEVNULL) as server:
        try:
            until(lambda: run(*shoald.inside("curl", "-sf", f"{GIT_URL}HEAD"), check=False), "Git is served")
            yield source
        finally:
            server.terminate()


@pytest.fixture
def secret(shoald: Daemon, client: DomainClient, repository: GitRepository) -> Iterator[str]:
    shoal(shoald, "stack", "follow", "-p", "shop", "--every", "1h", GIT_URL)
    shoal(shoald, "stack", "sync", "shop")
    created = shoald.shoal("stack", "webhook", "create", "shop")
    assert f"URL: https://{HOSTNAME}/hooks/shop\n" in created.stderr
    yield created.stdout.strip()
    shoal(shoald, "stack", "follow", "--stop", "shop")


def shoal(shoald: Daemon, *arguments: str) -> str:
    result = shoald.shoal(*arguments)
    assert result.returncode == 0, result.stderr
    return result.stdout


def read_stored_secret(shoald: Daemon) -> str:
    socket = shoald.state / "manager.sock"
    return run("curl", "-sSf", "--unix-socket", str(socket), f"http://manager{WEBHOOK_SECRET_PATH}?stack=shop")


def commit_release(repository: GitRepository, number: int) -> str:
    web = {"image": f"localhost:1/web:{number}", "deploy": {"replicas": 0}}
    return repository.commit({"compose.yaml": json.dumps({"services": {"web": web}})})


def test_call_deploys_the_push_and_leaves_no_secret(
    shoald: Daemon, client: DomainClient, repository: GitRepository, secret: str, audit_log: Path
) -> None:
    assert "Last call: none" in shoal(shoald, "stack", "webhook", "show", "shop")
    commit = commit_release(repository, 2)
    assert {call_webhook(client, "shop", secret) for _ in range(20)} == {202}
    until(lambda: shoald.call_api(STACK_PATH)["Commit"] == commit, "the commit is deployed")
    assert " ago\n" in shoal(shoald, "stack", "webhook", "show", "shop")

    assert client.request("POST", "/hooks/audited", b"", headers={"X-Gitlab-Token": secret}).status == 401
    until(lambda: "/hooks/audited" in audit_log.read_text(), "the rejected call is audited")
    records = [json.loads(line) for line in audit_log.read_text().splitlines()]
    assert 202 not in [record["status"] for record in records]
    assert secret not in audit_log.read_text() + shoald.log.read_text()


def test_largest_body_of_github_is_accepted(client: DomainClient, secret: str) -> None:
    assert call_webhook(client, "shop", secret, bytes(25 << 20)) == 202


def test_webhooks_serve_nothing_else_and_exist_only_at_the_domain(
    shoald: Daemon, client: DomainClient, secret: str
) -> None:
    headers = {"X-Gitlab-Token": secret}
    rejected = client.request("GET", "/hooks/shop", headers=headers)
    assert (rejected.status, rejected.headers["Connection"]) == (405, "close")
    assert client.request("POST", "/hooks/../swarm/leave", b"", headers=headers).status == 401
    assert client.request("POST", "/v1.43/hooks/shop", b"", headers=headers).status == 403
    assert shoald.status("/hooks/shop") == 404
    assert shoald.status(f"{WEBHOOK_SECRET_PATH}?stack=shop", "GET") == 404


def test_secret_is_restored_with_a_cluster_backup(shoald: Daemon, secret: str, tmp_path: Path) -> None:
    backup = tmp_path / "cluster.backup"
    shoal(shoald, "cluster", "backup", "--unencrypted", str(backup))
    assert secret.encode() not in backup.read_bytes()
    with daemon() as fresh:
        shoal(fresh, "cluster", "restore", "--advertise-addr", fresh.address, str(backup))
        assert read_stored_secret(fresh) == secret


def test_secret_outlasts_a_key_rotation_until_the_manuals_loop_replaces_it(
    shoald: Daemon, client: DomainClient, secret: str
) -> None:
    shoal(shoald, "swarm", "rotate-key")
    assert call_webhook(client, "shop", secret) == 202

    (block,) = [each for each in parse_blocks("docs/reference/security.md") if "webhook rotate" in each.text]
    script = f'shoal() {{ {sys.executable} -m shoal -H {shoald.url} "$@"; }}\n{block.text}'
    replaced = run("bash", "-ec", script).strip()
    assert [call_webhook(client, "shop", each) for each in (secret, replaced)] == [401, 202]

    shoal(shoald, "stack", "webhook", "rm", "shop")
    assert call_webhook(client, "shop", replaced) == 401
    assert "has no webhook" in shoald.shoal("stack", "webhook", "show", "shop").stderr
