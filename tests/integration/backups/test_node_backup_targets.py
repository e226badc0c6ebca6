"""Tests backups stored on the cluster's own nodes: every node gets them, even after an outage, and plain restic can read them."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from common.protocol.node_data import NODE_DATA_PATH
from tests.harness.cluster import LONG_HEARTBEAT_FLAGS, DaemonCluster, daemon_cluster
from tests.harness.daemon import Daemon
from tests.harness.machine import run
from tests.harness.wait import until
from worker.storage.backups.repo_sync import RETRY_DELAY


@pytest.fixture
def cluster() -> Iterator[DaemonCluster]:
    with daemon_cluster(1, 2, *LONG_HEARTBEAT_FLAGS) as nodes:
        yield nodes


def repository_files(node: Daemon, kind: str = "snapshots") -> set[str]:
    directory = node.root / "backups/repositories/spare" / kind
    return {file.name for file in directory.rglob("*") if file.is_file()} if directory.exists() else set()


def back_up_volume(node: Daemon, *options: str) -> str:
    result = node.shoal(
        "volume", "backup", "data", "--to", "spare", "--on", node.call_api("/info")["Swarm"]["NodeID"], *options
    )
    assert result.returncode == 0, result.stderr
    return result.stdout


def test_backups_are_replicated_to_all_target_nodes(cluster: DaemonCluster) -> None:
    manager, first, second = cluster.daemons
    manager.call_api("/volumes/create", "POST", body={"Name": "data"})
    mountpoint = Path(manager.call_api("/volumes/data")["Mountpoint"])
    (mountpoint / "file").write_text("here\n")
    added = manager.shoal(
        "volume", "target", "add", "spare", f"nodes:{cluster.node_id(first)},{cluster.node_id(second)}"
    )
    key = added.stdout.strip()
    assert (added.returncode, len(key), "WARNING" in added.stderr) == (0, 43, False), added.stderr
    listed = json.loads(manager.shoal("volume", "target", "ls", "--json").stdout)
    assert listed["Repository"].startswith("nodes:")

    back_up_volume(manager)
    assert len(repository_files(first)) == 1
    for kind in ("keys", "data", "index", "snapshots"):
        assert repository_files(first, kind) == repository_files(second, kind) != set()
    repository = str(second.root / "backups/repositories/spare")
    assert "no errors were found" in run(
        "env", f"RESTIC_PASSWORD={key}", "restic", "-r", repository, "--no-cache", "--no-lock", "check", "--read-data"
    )

    second.kill()
    assert "Some nodes of the target missed this backup" in back_up_volume(manager)
    assert len(repository_files(first)) == 2
    second.start()
    until(
        lambda: repository_files(second) == repository_files(first),
        "the restarted node receives the missed backup",
        timeout=3 * RETRY_DELAY,
    )
    assert "no errors were found" in run(
        "env", f"RESTIC_PASSWORD={key}", "restic", "-r", repository, "--no-cache", "--no-lock", "check", "--read-data"
    )

    first.kill()
    restored = manager.shoal(
        "volume", "restore", "data", "--from", "spare", "--to", "before", "--on", cluster.node_id(manager)
    )
    assert restored.returncode == 0, restored.stderr
    assert (mountpoint.parents[1] / "before/_data/file").read_text() == "here\n"


def test_backups_survive_the_replacement_of_all_target_nodes(cluster: DaemonCluster) -> None:
    manager, first, second = cluster.daemons
    manager_id, first_id, second_id = map(cluster.node_id, cluster.daemons)
    mountpoint = Path(manager.call_api("/volumes/create", "POST", body={"Name": "data"})["Mountpoint"])
    (mountpoint / "file").write_text("here")
    assert manager.shoal("volume", "target", "add", "spare", f"nodes:{first_id}").returncode == 0
    back_up_volume(manager)

    def warnings(node_id: str) -> str:
        return "".join(manager.call_api(f"{NODE_DATA_PATH}/{node_id}")["Warnings"])

    until(lambda: "shoal volume target update spare" in warnings(first_id), "the only copy is reported")
    update = "volume", "target", "update", "spare", "--repository"
    assert "the listed nodes lack" in manager.shoal(*update, f"nodes:{second_id}").stderr
    assert manager.shoal(*update, f"nodes:{first_id},{second_id}").returncode == 0

    for node, node_id in ((first, first_id), (second, second_id)):
        until(lambda id=node_id: not warnings(id), "another node has the backups", timeout=3 * RETRY_DELAY)
        node.kill()
        assert manager.shoal("node", "rm", "--force", node_id).returncode == 0

    restored = manager.shoal("volume", "restore", "data", "--from", "spare", "--to", "copy", "--on", manager_id)
    assert restored.returncode == 0, restored.stderr
    assert (mountpoint.parents[1] / "copy/_data/file").read_text() == "here"
    assert "backup target spare has 1 of its 2 nodes" in manager.shoal("doctor").stdout
