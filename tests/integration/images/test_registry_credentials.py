"""Tests registry credentials stored in the cluster, which let services pull on every node without their own credentials."""

import json
import os
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from common.api.parse import parse_base64_json_header
from common.errors import ShoalError
from manager.controllers.registry_credentials import credential_helper
from tests.harness.cluster import DaemonCluster, daemon_cluster
from tests.harness.daemon import Daemon
from tests.harness.images import busybox_archive
from tests.harness.ports import free_port
from tests.harness.registry import docker_registry
from tests.harness.wait import until

PASSWORD = "sesame-open-wide"


@pytest.fixture(scope="module")
def cluster() -> Iterator[DaemonCluster]:
    with daemon_cluster(1, 1) as daemons:
        yield daemons


def is_running(manager: Daemon, service: str) -> bool:
    tasks = manager.call_api("/tasks", filters={"service": [service], "desired-state": ["running"]})
    return [task["Status"]["State"] for task in tasks] == ["running"]


def task_errors(manager: Daemon, service: str) -> str:
    return manager.docker("service", "ps", "--no-trunc", "--format", "{{.Error}}", service)


def test_services_pull_with_cluster_credentials_on_any_node(
    cluster: DaemonCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    manager, worker = cluster.daemons
    port = free_port()
    registry = f"localhost:{port}"
    create = ("service", "create", "-d", "--constraint", f"node.id=={cluster.node_id(worker)}", "--stop-signal", "KILL")
    with (
        docker_registry(manager, port, account=("me", PASSWORD)),
        docker_registry(worker, port, account=("me", PASSWORD)),
    ):
        monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path / "mine"))
        for node in cluster.daemons:
            node.docker("load", "-i", str(busybox_archive()))
            node.docker("tag", "busybox:latest", f"{registry}/app:1")
            assert node.shoal("login", "-u", "me", "--password-stdin", registry, stdin=PASSWORD).returncode == 0
            assert node.shoal("push", f"{registry}/app:1").returncode == 0
            node.docker("rmi", f"{registry}/app:1", "busybox:latest")
        monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path / "nobodys"))
        manager.docker(*create, "--name", "without", f"{registry}/app:1", "sleep", "100000")
        until(lambda: "access denied" in task_errors(manager, "without"), "the pull without credentials is denied")

        failed_login = manager.shoal("registry", "login", "-u", "me", "--password-stdin", registry, stdin="wrong")
        assert (failed_login.returncode, "login failed: incorrect username or password" in failed_login.stderr) == (
            1,
            True,
        )
        login = manager.shoal("registry", "login", "-u", "me", "--password-stdin", registry, stdin=PASSWORD)
        assert (login.returncode, registry in login.stdout) == (0, True), login.stderr
        (entry,) = (json.loads(line) for line in manager.shoal("registry", "credentials", "--json").stdout.splitlines())
        assert (entry["Registry"], entry["Username"], entry["Status"]) == (registry, "me", "ok")

        manager.docker(*create, "--name", "app", f"{registry}/app:1", "sleep", "100000")
        assert "@sha256:" in manager.docker("service", "inspect", "app"), "the image is pinned to its digest"
        for name in ("app", "without"):
            until(partial(is_running, manager, name), "the task is running")
        for node in cluster.daemons:
            files = [file for file in node.root.rglob("*") if file.is_file()]
            assert not [file for file in files if PASSWORD.encode() in file.read_bytes()]
        assert manager.shoal("registry", "logout", registry).returncode == 0
        assert manager.shoal("registry", "credentials", "-q").stdout == ""
        manager.docker("service", "rm", "app", "without")


async def test_credential_helper_runs_unprivileged_with_only_its_own_variables(
    open_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    helper = open_path / "docker-credential-cloud"
    helper.write_text(
        "#!/bin/sh\nread server\n"
        '[ "$1" = get ] || exit 3\n'
        '[ "$KEY" = wrong ] && { echo no role; exit 1; }\n'
        '[ "$KEY" = silent ] && exec sleep 1000\n'
        'touch "$HOME/cache" || exit 4\n'
        """printf '{"ServerURL":"%s","Username":"%s","Secret":"%s"}' "$server" "$(id -u)$(id -G)" "$KEY$OTHERS" """
    )
    helper.chmod(0o755)
    monkeypatch.setenv("PATH", f"{open_path}:{os.environ['PATH']}")
    monkeypatch.setenv("OTHERS", "hush")
    credentials = parse_base64_json_header(
        await credential_helper.run_credential_helper("cloud", "docker.io", {"KEY": "key"}), dict[str, str]
    )
    user = str(credential_helper.HELPER_UID)
    assert credentials == {"username": user + user, "password": "key", "serveraddress": "docker.io"}
    with pytest.raises(ShoalError, match="docker-credential-cloud failed: no role"):
        await credential_helper.run_credential_helper("cloud", "docker.io", {"KEY": "wrong"})
    monkeypatch.setattr(credential_helper, "HELPER_TIMEOUT", 0.2)
    with pytest.raises(ShoalError, match="timed out after"):
        await credential_helper.run_credential_helper("cloud", "docker.io", {"KEY": "silent"})
