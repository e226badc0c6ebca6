"""Tests volume backups in a cluster: all nodes share one target, and the node that holds a volume backs it up."""

import json
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from common.backup_keys import parse_backup_key
from tests.harness.cluster import LONG_HEARTBEAT_FLAGS, DaemonCluster, daemon_cluster
from tests.harness.daemon import Daemon
from tests.harness.wait import until

pytestmark = pytest.mark.long

BACKUP_TIMEOUT = 120  # seconds; a scheduled backup runs restic several times, and each run derives the key again


@pytest.fixture
def cluster() -> Iterator[DaemonCluster]:
    """Return a new cluster whose long heartbeat keeps a slow or restarting node from being marked as down."""
    with daemon_cluster(1, 1, *LONG_HEARTBEAT_FLAGS) as formed:
        formed.load()
        yield formed


@pytest.fixture
def failover_cluster() -> Iterator[DaemonCluster]:
    """Return a new cluster with the default heartbeat."""
    with daemon_cluster(1, 1) as formed:
        formed.load()
        yield formed


def add_target(manager: Daemon) -> None:
    added = manager.shoal("volume", "target", "add", "offsite", str(manager.directory / "repository"))
    assert added.returncode == 0, added.stderr


def create_writer_service(shoald: Daemon, service: str, volume: str, node: str) -> None:
    """Create a service whose task writes to the volume on the given node."""
    mount = f"type=volume,source={volume},target=/data"
    command = "echo here >/data/file; exec sleep 100000"
    constraint = f"node.id=={node}"
    shoald.shoal(
        "service",
        "create",
        "--name",
        service,
        "--mount",
        mount,
        "--constraint",
        constraint,
        "busybox",
        "sh",
        "-c",
        command,
    )


def volume_paths(shoald: Daemon) -> dict[str, Path]:
    return {volume["Name"]: Path(volume["Mountpoint"]) for volume in shoald.call_api("/volumes")["Volumes"] or []}


def read_lines(node: Daemon, volume: str) -> list[str]:
    """Return the lines that tasks have written to the volume on this node so far."""
    with suppress(KeyError, FileNotFoundError):
        return (volume_paths(node)[volume] / "file").read_text().splitlines()
    return []


def wait_for_cluster_volume(manager: Daemon, name: str) -> None:
    def is_reported() -> bool:
        return any(
            volume["Name"] == name and volume["Nodes"] for volume in manager.call_api("/shoal/v1/cluster/volumes")
        )

    until(is_reported, f"a node has reported volume {name}")


def contains(file: Path, text: str) -> bool:
    with suppress(FileNotFoundError):  # the daemon replaces and deletes files while the test reads them
        return text.encode() in file.read_bytes()
    return False


def test_backup_to_cluster_target_stores_no_plaintext_credentials(cluster: DaemonCluster) -> None:
    manager, worker = cluster.daemons
    create_writer_service(manager, "db", "data", cluster.node_id(worker))
    until(lambda: read_lines(worker, "data"), "the task has written")
    wait_for_cluster_volume(manager, "data")
    repository = manager.directory / "repository"
    added = manager.shoal("volume", "target", "add", "offsite", str(repository), "-e", "WORD=sesame")
    key = parse_backup_key(added.stdout)
    assert (added.returncode, "Store this key outside" in added.stderr) == (0, True), added.stderr
    assert (len(key.password), len(key.passphrase)) == (43, 43)
    assert manager.shoal("volume", "target", "key", "offsite").stdout == added.stdout
    listed = json.loads(manager.shoal("volume", "target", "ls", "--json").stdout)
    assert listed == {"Name": "offsite", "Repository": str(repository), "Cluster": "the cluster", "Env": "WORD"}

    saved = manager.shoal("volume", "backup", "data", "--to", "offsite")
    assert (saved.returncode, "Backed up volume data as snapshot" in saved.stdout) == (0, True), saved.stderr
    snapshots = json.loads(manager.shoal("volume", "snapshots", "offsite", "data", "--json").stdout)
    assert (snapshots["Volume"], snapshots["Node"]) == ("data", cluster.node_id(worker))
    for secret in (*key, "sesame"):
        for shoald in cluster.daemons:
            files = [file for file in shoald.root.rglob("*") if file.is_file() and "volumes" not in file.parts]
            assert not [file for file in files if contains(file, secret)]

    restored = manager.shoal(
        "volume", "restore", "data", "--from", "offsite", "--to", "before", "--on", cluster.node_id(manager)
    )
    assert restored.returncode == 0, restored.stderr
    assert (volume_paths(manager)["before"] / "file").read_text() == "here\n"
    assert manager.shoal("volume", "restore", "data", "--from", "offsite", "--to", "beside").returncode == 0
    assert "beside" in volume_paths(worker)
    assert "no errors were found" in manager.shoal("volume", "check", "offsite", "--on", cluster.node_id(worker)).stdout


def test_invalid_backup_requests_explain_why(cluster: DaemonCluster) -> None:
    manager, worker = cluster.daemons
    add_target(manager)
    create_writer_service(manager, "db", "data", cluster.node_id(worker))
    worker.call_api("/volumes/create", "POST", body={"Name": "private"})
    for name in ("data", "private"):
        wait_for_cluster_volume(manager, name)

    def refusal(shoald: Daemon, *args: str) -> str:
        result = shoald.shoal("volume", *args)
        assert result.returncode == 1, result.stdout
        return result.stderr

    assert "does not belong to a service: run the backup on the node that has the volume" in refusal(
        manager, "backup", "private", "--to", "offsite"
    )
    assert "backup target 'elsewhere' not found" in refusal(manager, "backup", "data", "--to", "elsewhere")
    assert "shoal volume target add NAME" in refusal(manager, "backup", "data", "--to", "/nowhere")
    assert "no backup target specified" in refusal(manager, "backup", "data")
    assert "backup target 'offsite' not found" in refusal(worker, "backup", "data", "--to", "offsite")
    assert "not a swarm manager" in refusal(worker, "backup", "data", "--to", "offsite", "--on", "other")
    assert "already" in refusal(manager, "target", "add", "offsite", "/x")


COMPOSE_FILE = """
services:
  db:
    image: busybox
    command: sh -c "echo here >/data/file; exec sleep 100000"
    stop_signal: SIGKILL
    volumes: ["data:/data"]
    deploy: {placement: {constraints: [node.id == NODE]}}
volumes:
  data:
    x-shoal: {backup: {to: offsite, every: 1h, keep: {last: 1}}}
"""


def test_backup_plan_backs_up_volume_on_its_primary(cluster: DaemonCluster, tmp_path: Path) -> None:
    manager, worker = cluster.daemons
    add_target(manager)
    (tmp_path / "compose.yaml").write_text(COMPOSE_FILE.replace("NODE", cluster.node_id(worker)))
    up = manager.shoal("up", "-d", "-f", str(tmp_path / "compose.yaml"), "-p", "shop")
    assert up.returncode == 0, up.stderr

    def snapshots() -> list[str]:
        return manager.shoal("volume", "snapshots", "offsite", "shop_data", "-q").stdout.split()

    until(lambda: len(snapshots()) == 1, worker.tail, timeout=BACKUP_TIMEOUT)
    worker.kill()  # possibly while restic holds a lock
    worker.start()
    until(lambda: manager.shoal("volume", "backup", "shop_data").returncode == 0, worker.tail, timeout=BACKUP_TIMEOUT)
    assert len(snapshots()) == 2, "retention must keep manual backups"
    until(
        lambda: "BACKUP" in manager.shoal("volume", "ls", "--cluster").stdout,
        "the managers report the backup status",
        timeout=BACKUP_TIMEOUT,
    )
    assert "is in use by volumes (shop_data)" in manager.shoal("volume", "target", "rm", "offsite").stderr


def test_volume_of_lost_primary_is_restored_on_another_node(failover_cluster: DaemonCluster, tmp_path: Path) -> None:
    """The lost node's data is set aside when the node returns."""
    manager, worker = failover_cluster.daemons
    ids = failover_cluster.node_id(manager), failover_cluster.node_id(worker)
    add_target(manager)
    manager.docker("node", "update", "--availability", "drain", ids[0])
    file = COMPOSE_FILE.replace("echo here >/data/file", "cat /proc/sys/kernel/random/uuid >>/data/file").replace(
        "node.id == NODE", "node.id != none"
    )
    name = "bank_data"

    def deploy(text: str) -> None:
        (tmp_path / "compose.yaml").write_text(text)
        up = manager.shoal("up", "-d", "-f", str(tmp_path / "compose.yaml"), "-p", "bank")
        assert up.returncode == 0, up.stderr

    # A plan makes its first backup immediately, so add it only after the task has written.
    deploy(file.partition("    x-shoal:")[0])
    original = until(lambda: read_lines(worker, name), "the task has written")[0]
    deploy(file)
    until(
        lambda: manager.shoal("volume", "snapshots", "offsite", name, "-q").stdout, worker.tail, timeout=BACKUP_TIMEOUT
    )
    manager.docker("node", "update", "--availability", "active", ids[0])
    lost_file = volume_paths(worker)[name] / "file"
    worker.kill()
    until(lambda: manager.call_api(f"/nodes/{ids[1]}")["Status"]["State"] == "down", "the worker is down", timeout=60)
    assert "choose another node with --on" in manager.shoal("volume", "restore", name).stderr

    restored = manager.shoal("volume", "restore", name, "--on", ids[0])
    assert restored.returncode == 0, restored.stderr
    until(lambda: {*read_lines(manager, name)} - {*lost_file.read_text().splitlines()}, "a new task has written")
    assert read_lines(manager, name)[0] == original
    worker.start()
    until(lambda: any(volume.startswith(f"{name}.before-") for volume in volume_paths(worker)), lambda: worker.tail())
    assert name not in volume_paths(worker)
