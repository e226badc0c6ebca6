"""Tests cluster backup, restore and recovery from quorum loss. State must be preserved and tasks must keep running."""

import json
import stat
from pathlib import Path
from typing import Any

import pytest

from tests.harness.cluster import PORT, daemon_cluster, is_worker, swarm_error
from tests.harness.daemon import Daemon
from tests.harness.etcd import etcd
from tests.harness.images import busybox_archive
from tests.harness.services import Services
from tests.harness.wait import until

PRINT_SECRET_COMMAND = ("sh", "-c", "cat /run/secrets/pass && sleep 100000")


def container_ids(node: Daemon) -> set[str]:
    return {container["Id"] for container in node.call_api("/containers/json")}


def write_passphrase_file(directory: Path, text: str = "correct horse") -> str:
    path = directory / f"{text.split()[0]}.txt"
    path.write_text(text + "\n")
    return str(path)


def deploy(manager: Daemon, services: Services, *options: str) -> None:
    manager.docker("secret", "create", "pass", "-", stdin="hush")
    manager.docker("config", "create", "conf", "-", stdin="a=b")
    manager.docker("network", "create", "-d", "overlay", "net")
    flags = ("--secret", "pass", "--config", "conf", "--network", "net")
    services.create("web", "--replicas", "2", *flags, *options, command=PRINT_SECRET_COMMAND)
    services.until_running("web", 2)


def cluster_state(manager: Daemon) -> dict[str, Any]:
    names = {
        kind: sorted(item["ID"] for item in manager.call_api(f"/{kind}s")) for kind in ("service", "secret", "config")
    }
    swarm = manager.call_api("/swarm")
    return {
        **names,
        "token": swarm["JoinTokens"]["Worker"],
        "networks": sorted(item["Id"] for item in manager.call_api("/networks", filters={"driver": ["overlay"]})),
        "swarm": swarm["ID"],
    }


def test_cluster_is_restored_from_backup_without_restarting_tasks(tmp_path: Path) -> None:
    with daemon_cluster(2, 2, form=False) as cluster:
        first, other, worker, fresh = cluster.daemons
        cluster.init()
        cluster.join(other, "manager")
        cluster.join(worker, "worker")
        cluster.until_nodes(first, 3, managers=2)
        cluster.load()
        first.docker("node", "update", "--availability", "drain", cluster.node_id(first))
        services = Services(other)
        deploy(other, services, "--replicas-max-per-node", "1")
        ids = {cluster.node_id(node) for node in (first, other, worker)}
        before, running = cluster_state(first), [container_ids(node) for node in (other, worker)]
        services.close()

        file, key = tmp_path / "cluster.backup", write_passphrase_file(tmp_path)
        result = other.shoal("cluster", "backup", "--passphrase-file", key, str(file))
        assert result.returncode == 0, result.stderr
        assert stat.S_IMODE(file.stat().st_mode) == 0o600
        for secret in (b"hush", b"BEGIN", before["token"].strip().encode()):
            assert secret not in file.read_bytes()
        listing = fresh.shoal(
            "cluster", "verify", "--passphrase-file", key, "--format", "{{.Kind}} {{.Names}}", str(file)
        )
        assert {"services web", "secrets pass", "configs conf"} <= {*listing.stdout.splitlines()}
        refused = fresh.shoal(
            "cluster", "restore", "--passphrase-file", write_passphrase_file(tmp_path, "wrong"), str(file)
        )
        assert "cannot decrypt the backup: incorrect passphrase" in refused.stderr
        refused = first.shoal("cluster", "restore", "--passphrase-file", key, str(file))
        assert "already part of a swarm" in refused.stderr

        first.kill()  # the other manager loses quorum
        address_flags = ("--listen-addr", f"0.0.0.0:{PORT}", "--advertise-addr", cluster.address(first))
        result = fresh.shoal("cluster", "restore", "--passphrase-file", key, *address_flags, str(file))
        assert result.returncode == 0, result.stderr
        assert cluster_state(fresh) == before
        new_id = cluster.node_id(fresh)
        assert new_id not in ids
        assert {node["ID"] for node in cluster.nodes(fresh)} == {*ids, new_id}
        cluster.until_nodes(fresh, 3, managers=1)
        until(lambda: is_worker(other), "the former manager is a worker", every=0.1)
        after = Services(fresh)
        try:
            after.until_running("web", 2)
            assert [container_ids(node) for node in (other, worker)] == running
            after.update("web", "--replicas", "3", "--replicas-max-per-node", "2")
            after.until_running("web", 3)
            (new,) = set().union(*map(container_ids, cluster.daemons[1:])) - set().union(*running)
            holder = next(node for node in cluster.daemons[1:] if new in container_ids(node))
            until(lambda: holder.docker("logs", new).strip() == "hush", "a new task reads the secret")
            after.remove("web")
        finally:
            after.close()
        fresh.stop()
        fresh.start()
        cluster.until_nodes(fresh, 3, managers=1)


def test_standalone_node_can_be_backed_up_and_restored(tmp_path: Path) -> None:
    with daemon_cluster(2, form=False) as cluster:
        node, fresh = cluster.daemons
        node.docker("secret", "create", "pass", "-", stdin="hush")
        node.shoal("env", "set", "-p", "shop", "KEY=hush")
        file = tmp_path / "cluster.backup"
        assert "a passphrase is required" in node.shoal("cluster", "backup", str(file)).stderr
        result = node.shoal("cluster", "backup", "--unencrypted", str(file))
        assert "not encrypted" in result.stderr
        fresh.docker("load", "-i", str(busybox_archive()))
        services = Services(fresh)
        with services.service("own"):
            refused = fresh.shoal("cluster", "restore", str(file))
            assert "1 services of its own, which restoring would delete" in refused.stderr
        services.close()
        file.write_bytes(file.read_bytes()[:-1])
        assert "is corrupt" in fresh.shoal("cluster", "restore", str(file)).stderr
        assert node.shoal("cluster", "backup", "--unencrypted", str(file)).returncode == 0
        address_flags = ("--listen-addr", "0.0.0.0:2400", "--advertise-addr", f"{fresh.address}:2400")
        result = fresh.shoal("cluster", "restore", *address_flags, str(file))
        assert result.returncode == 0, result.stderr
        assert json.loads(fresh.docker("secret", "inspect", "pass"))[0]["Spec"]["Name"] == "pass"
        assert "hush" in fresh.shoal("env", "ls", "-p", "shop", "--show-values").stdout
        assert fresh.docker("swarm", "join-token", "-q", "worker").startswith("SWMTKN-1-")


@pytest.mark.slow
def test_force_new_cluster_recovers_from_quorum_loss() -> None:
    with daemon_cluster(3, 2, form=False) as cluster:
        survivor, dead, returning, worker, fresh = cluster.daemons
        cluster.init()
        for node, role in ((dead, "manager"), (returning, "manager"), (worker, "worker")):
            cluster.join(node, role)
        cluster.until_nodes(survivor, 4, managers=3)
        cluster.load()
        services = Services(survivor)
        deploy(survivor, services, "--constraint", "node.role==worker")
        before, running = cluster_state(survivor), container_ids(worker)
        lost = {cluster.node_id(node) for node in (dead, returning)}
        dead.kill()
        returning.kill()
        until(lambda: "does not have a leader" in swarm_error(survivor), "the quorum is lost", every=0.1)
        result = survivor.docker_result("swarm", "init", "--force-new-cluster")
        assert result.returncode == 0, result.stderr
        assert cluster_state(survivor) == before
        assert not lost & {node["ID"] for node in cluster.nodes(survivor)}
        cluster.until_nodes(survivor, 2, managers=1)
        services.until_running("web", 2)
        assert container_ids(worker) == running
        cluster.join(fresh, "manager")
        cluster.until_nodes(survivor, 3, managers=2)
        returning.start()
        until(lambda: "removed from this cluster" in returning.log.read_text(), "its session is refused")
        assert returning.docker_result("service", "create", "--detach", "busybox").returncode != 0
        returning.docker("swarm", "leave", "--force")
        cluster.join(returning, "manager")
        cluster.until_nodes(survivor, 4, managers=3)
        services.remove("web")
        services.close()


def test_backup_of_autolocked_etcd_cluster_restores_with_autolock(tmp_path: Path) -> None:
    with daemon_cluster(2, form=False) as cluster:
        node, fresh = cluster.daemons
        cluster.init("--autolock")
        node.docker("secret", "create", "pass", "-", stdin="hush")
        key = node.docker("swarm", "unlock-key", "-q").strip()
        file = tmp_path / "cluster.backup"
        with etcd(1, inside=node.inside()) as server:
            result = node.shoal("cluster", "migrate", "--to", server.store, "--prefix", "/shoal/test")
            assert result.returncode == 0, result.stderr
            result = node.shoal("cluster", "backup", "--passphrase-file", write_passphrase_file(tmp_path), str(file))
            assert result.returncode == 0, result.stderr
            metrics = node.curl("/metrics")
            assert "shoal_leader 1.0" in metrics
            assert "shoal_raft_" not in metrics
            before = cluster_state(node)
            node.stop()
        address_flags = ("--listen-addr", f"0.0.0.0:{PORT}", "--advertise-addr", cluster.address(node))
        result = fresh.shoal(
            "cluster", "restore", "--passphrase-file", write_passphrase_file(tmp_path), *address_flags, str(file)
        )
        assert result.returncode == 0, result.stderr
        assert cluster_state(fresh) == before
        assert json.loads((fresh.root / "swarm" / "identity.json").read_text())["keys"] is None
        fresh.stop()
        fresh.start()
        assert "Swarm is encrypted" in fresh.docker_result("secret", "ls").stderr
        fresh.docker("swarm", "unlock", stdin=key + "\n")
        assert cluster_state(fresh) == before
