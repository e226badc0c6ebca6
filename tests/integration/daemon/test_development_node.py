"""Tests the ports, the firewall rules, the pruning and the cluster membership of a real development node."""

import subprocess
import sys
from pathlib import Path

import pytest

from common.identity.file import read_stored_identity
from tests.harness.daemon import REPO, Daemon, daemon
from tests.harness.images import busybox_archive
from tests.harness.machine import run
from tests.harness.wait import until

DOCKERFILE = 'FROM busybox\nRUN echo hello >/index.html\nSTOPSIGNAL SIGKILL\nCMD ["httpd", "-f", "-h", "/"]\n'
DEFAULT_REGISTRY = ("--registry", "localhost:5000")  # the harness turns it off otherwise
DENYING_FIREWALLS = {
    "iptables": "iptables -P INPUT DROP; iptables -P FORWARD DROP; ip6tables -P INPUT DROP",
    "nft": """nft 'table inet own {
        chain input { type filter hook input priority 0; policy drop; }
        chain forward { type filter hook forward priority 0; policy drop; }
    }'""",
}
ENABLE_OUTBOUND_RULES = """
import pathlib, sys
from common.host.firewall import config, sync
config.CONFIG_FILE = pathlib.Path(sys.argv[1])
sync.enable(["443/tcp"])
sync.refresh([], ["8080/tcp"], outbound_only=True)
assert sync.refresh([], outbound_only=True) == []
"""


def list_listening_ports(shoald: Daemon) -> set[int]:
    lines = run(*shoald.inside("ss", "--listening", "--tcp", "--udp", "--numeric", "--no-header")).splitlines()
    return {int(line.split()[4].rpartition(":")[2]) for line in lines}


def fetch(shoald: Daemon, *arguments: str) -> str:
    return run(*shoald.inside("curl", "--silent", "--noproxy", "*", "--max-time", "2", *arguments), check=False)


def check_dev_setting(shoald: Daemon) -> str:
    """Return the error of `shoald --dev --check` for the daemon's data."""
    command = [sys.executable, "-m", "shoal", "daemon", "--dev", "--check", "--root", str(shoald.root)]
    return subprocess.run(command, cwd=REPO, capture_output=True, text=True, check=False).stderr


def test_development_node_holds_only_the_ports_that_projects_declare(tmp_path: Path) -> None:
    (tmp_path / "Dockerfile").write_text(DOCKERFILE)
    compose_file = tmp_path / "compose.yaml"
    with daemon("--dev", *DEFAULT_REGISTRY) as shoald:

        def deploy(settings: str) -> str:
            compose_file.write_text(f"name: app\nservices: {{web: {{build: ., {settings}}}}}\n")
            result = shoald.shoal("up", "-f", str(compose_file), "--wait")
            assert result.returncode == 0, result.stderr
            return result.stdout + result.stderr

        assert "Development Node: true" in shoald.shoal("info").stdout
        assert "no other node can join" in shoald.shoal("swarm", "init", "--advertise-addr", shoald.address).stdout
        for command in (("join-token", "worker"), ("join", "--token", "SWMTKN-1-a-b", shoald.outside_address)):
            assert "cannot be part of a larger cluster" in shoald.shoal("swarm", *command).stderr
        assert check_dev_setting(shoald) == ""

        shoald.docker("load", "--input", str(busybox_archive()))
        shoald.docker("tag", "busybox", "localhost:5000/copy")
        shoald.docker("push", "localhost:5000/copy")
        shoald.docker("rmi", "localhost:5000/copy")
        shoald.docker("pull", "localhost:5000/copy")

        assert ".localhost" not in deploy("ports: ['8080:80']")
        until(lambda: fetch(shoald, "http://127.0.0.1:8080/") == "hello\n", "the published port responds")
        assert list_listening_ports(shoald) == {8080}

        deploy("x-shoal: {web: 'app.localhost:80'}")
        until(lambda: fetch(shoald, "--insecure", "https://app.localhost/") == "hello\n", "the route responds")
        doctor = shoald.shoal("doctor")
        assert doctor.returncode == 0, doctor.stdout

        def prune_and_list_registry() -> str:
            pruned = shoald.shoal("system", "prune", "--all", "--force")
            assert pruned.returncode == 0, pruned.stderr
            return shoald.shoal("registry", "ls").stdout

        assert "app-web" in prune_and_list_registry()
        assert shoald.shoal("down", "-f", str(compose_file)).returncode == 0
        remaining = prune_and_list_registry()
        assert "app-web" not in remaining
        assert "copy" in remaining


def test_production_compose_file_works_with_notices(tmp_path: Path) -> None:
    compose_file = tmp_path / "compose.yaml"
    with daemon("--dev") as shoald:

        def deploy(port: int) -> None:
            web = f"ports: ['{port}:80'], volumes: ['data:/data'], x-shoal: {{web: 'shop.example.com:80'}}"
            compose_file.write_text(
                f"name: app\nservices: {{web: {{image: busybox, command: httpd -f, stop_signal: SIGKILL, {web}}}}}\n"
                "volumes: {data: {x-shoal: {copies: 2}}}\n"
            )
            result = shoald.shoal("up", "-f", str(compose_file), "--wait")
            assert result.returncode == 0, result.stderr

        def read_status() -> str:
            return " ".join(shoald.shoal("status", "--no-trunc").stdout.split())

        shoald.docker("load", "--input", str(busybox_archive()))
        assert shoald.shoal("web", "update", "--acme", "https://127.0.0.1:9/directory").returncode == 0
        deploy(8080)
        until(lambda: "shop.example.com does not reach this development node" in read_status(), read_status)
        assert "volume app_data has no replicas" in read_status()
        assert shoald.shoal("status").returncode == 0
        assert "no certificate is ordered" in shoald.shoal("web", "ls").stdout
        assert "ACME" not in shoald.shoal("doctor").stdout

        for port in (8080, 8081):
            deploy(port)
            (container,) = shoald.call_api("/containers/json")
            assert container["Ports"] == [{"IP": "0.0.0.0", "PrivatePort": 80, "PublicPort": port, "Type": "tcp"}]
            assert shoald.docker("port", container["Id"], "80").strip() == f"0.0.0.0:{port}"
            assert shoald.shoal("compose", "-f", str(compose_file), "ps").stdout.count(f":{port}->80/tcp") == 1

        assert shoald.shoal("web", "renew", "shop.example.com").returncode == 0
        until(lambda: "ACME request failed" in read_status(), read_status)


def test_prune_of_old_builds_keeps_those_in_use_and_the_target_of_a_rollback(tmp_path: Path) -> None:
    (tmp_path / "Dockerfile").write_text(DOCKERFILE + "COPY release /\n")
    compose_file = tmp_path / "compose.yaml"
    with daemon("--dev", *DEFAULT_REGISTRY) as shoald:

        def shoal(*arguments: str) -> str:
            result = shoald.shoal(*arguments)
            assert result.returncode == 0, result.stderr
            return result.stdout + result.stderr

        def deploy(release: str, command: str = "httpd -f -h /") -> str:
            """Return the ID of the built image."""
            (tmp_path / "release").write_text(release)
            compose_file.write_text(
                f"name: app\nservices: {{web: {{build: ., ports: ['8080:80'], command: '{command}'}}}}"
            )
            result = shoald.shoal("up", "-f", str(compose_file), "--wait")
            assert (result.returncode == 0) == (command != "false"), result.stderr
            return shoal("image", "inspect", "--format", "{{.Id}}", "app-web").strip()

        def list_images() -> set[str]:
            return set(shoal("images", "--all", "--quiet", "--no-trunc").split())

        shoald.docker("load", "--input", str(busybox_archive()))
        builds = {release: deploy(release) for release in ("old", "tagged", "running", "good")}
        builds |= {release: deploy(release, "false") for release in ("broken", "previous", "current")}
        shoal("tag", builds["tagged"], "mine")
        shoal("run", "--detach", builds["running"])

        assert "Older revisions keep 4 builds, which `shoal system prune --old-builds`" in shoal("system", "df")
        assert "--old-builds" in shoal("system", "prune", "--all", "--force")
        assert set(builds.values()) <= list_images()

        pruned = shoal("system", "prune", "--old-builds", "--force")
        assert "stack app can no longer roll back to revisions 1, 2, 3, 5\n" in pruned
        remaining = {release for release, id in builds.items() if id in list_images()}
        assert remaining == {"tagged", "running", "good", "previous", "current"}
        assert "--old-builds" not in shoal("system", "df")
        assert "no longer" not in shoal("system", "prune", "--old-builds", "--force")

        assert "was deleted from the registry" in shoald.shoal("rollback", "--to", "1", "app").stderr
        shoal("rollback", "app")
        until(lambda: fetch(shoald, "http://127.0.0.1:8080/release") == "good", "the last good release serves")
        shoald.docker("load", "--input", str(busybox_archive()))  # `--all` has removed it
        deploy("old")
        until(lambda: fetch(shoald, "http://127.0.0.1:8080/release") == "old", "the deleted release is built again")


def test_rollback_is_rejected_after_the_last_build_of_a_service_was_pruned(tmp_path: Path) -> None:
    (tmp_path / "Dockerfile").write_text(DOCKERFILE)
    compose_file = tmp_path / "compose.yaml"
    pulled = "image: busybox, command: httpd -f, stop_signal: SIGKILL"
    with daemon("--dev", *DEFAULT_REGISTRY) as shoald:

        def deploy(settings: str) -> None:
            compose_file.write_text(f"name: app\nservices: {{web: {{{settings}}}}}")
            result = shoald.shoal("up", "-f", str(compose_file), "--wait")
            assert result.returncode == 0, result.stderr

        shoald.docker("load", "--input", str(busybox_archive()))
        for settings in ("build: .", pulled, f"{pulled}, environment: [A=b]"):
            deploy(settings)
        assert "roll back to revision 1\n" in shoald.shoal("system", "prune", "--old-builds", "--force").stdout
        assert "app-web" not in shoald.shoal("registry", "ls").stdout

        containers = shoald.docker("ps", "--quiet")
        assert "check out that revision's source" in shoald.shoal("rollback", "--detach", "--to", "1", "app").stderr
        assert shoald.docker("ps", "--quiet") == containers
        deploy("build: .")


def test_server_rejects_a_prune_of_old_builds_before_it_deletes_anything() -> None:
    with daemon() as shoald:
        shoald.docker("network", "create", "unused")
        refused = shoald.shoal("system", "prune", "--old-builds", "--force")

        assert refused.returncode != 0
        assert "only a development node deletes old builds" in refused.stderr
        assert "unused" in shoald.shoal("network", "ls").stdout


def test_dev_is_refused_while_the_cluster_has_another_node(tmp_path: Path) -> None:
    with daemon() as manager, daemon(beside=manager) as worker:
        manager.docker("swarm", "init", "--advertise-addr", manager.address)
        token = manager.call_api("/swarm")["JoinTokens"]["Worker"]
        worker.docker("swarm", "join", "--token", token, "--listen-addr", "0.0.0.0:2378", manager.address)
        until(lambda: read_stored_identity(manager.root).is_only_node is False, "the manager records the second node")
        for member in (manager, worker):
            assert "shares a cluster with other nodes" in check_dev_setting(member)

        backup = str(tmp_path / "backup")
        assert manager.shoal("cluster", "backup", "--unencrypted", backup).returncode == 0
        with daemon("--dev") as laptop:
            refused = laptop.shoal("cluster", "restore", "--advertise-addr", laptop.address, backup)
            assert "the backup has other nodes" in refused.stderr
            assert not read_stored_identity(laptop.root).cluster_id

        manager.docker("node", "rm", "--force", worker.call_api("/info")["Swarm"]["NodeID"])
        until(lambda: read_stored_identity(manager.root).is_only_node, "the manager records that it is alone")


@pytest.mark.parametrize(
    ("tool", "listing"), [("iptables", "iptables -S; ip6tables -S"), ("nft", "nft list table inet own")]
)
def test_firewall_admits_only_outbound_connections(tmp_path: Path, tool: str, listing: str) -> None:
    script = f'{DENYING_FIREWALLS[tool]}\n"$@"\n{listing}'
    enable = [sys.executable, "-c", ENABLE_OUTBOUND_RULES, str(tmp_path / "firewall.json")]
    rules = run("unshare", "--net", "env", f"PYTHONPATH={REPO}", "sh", "-ec", script, "sh", *enable).lower()

    outbound, responses = sorted((line for line in rules.splitlines() if "accept" in line and "group" in line), key=len)
    assert "src-group" in outbound or "iifgroup" in outbound
    assert "established" in responses
    assert "dport" not in rules
    assert "wg-shoal" not in rules
