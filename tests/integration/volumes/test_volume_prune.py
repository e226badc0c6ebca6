"""Pruning keeps the volumes and images of services that currently have no containers, and leaving names the abandoned volumes."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.cluster import DaemonCluster, daemon_cluster
from tests.harness.daemon import Daemon
from tests.harness.wait import until

COMPOSE_FILE = """
services:
  db:
    image: busybox
    command: sleep 100000
    stop_signal: SIGKILL
    volumes: ["data:/data", "/anonymous"]
    deploy: {placement: {constraints: [node.role == worker]}}
volumes:
  data:
"""


@pytest.fixture
def cluster() -> Iterator[DaemonCluster]:
    with daemon_cluster(1, 1) as daemons:
        yield daemons


def list_volumes(node: Daemon, **filters: list[str]) -> set[str]:
    return {volume["Name"] for volume in node.call_api("/volumes", filters=filters)["Volumes"] or []}


def remove_stopped_containers(node: Daemon) -> bool:
    """Return whether no container is left."""
    node.api_error("/containers/prune", "POST")
    return not node.call_api("/containers/json", all="1")


def test_prune_keeps_volumes_of_stopped_service_until_it_is_removed(cluster: DaemonCluster, tmp_path: Path) -> None:
    manager, worker = cluster.daemons
    cluster.load()
    (tmp_path / "compose.yaml").write_text(COMPOSE_FILE)
    up = manager.shoal("up", "--wait", "-f", str(tmp_path / "compose.yaml"), "-p", "shop")
    assert up.returncode == 0, up.stderr
    volumes = list_volumes(worker)
    assert len(volumes) == 2
    assert manager.shoal("stop", "shop_db").returncode == 0
    until(lambda: remove_stopped_containers(worker), "the service has no containers")

    worker.call_api("/volumes/create", "POST", body={"Name": "unused"})
    assert list_volumes(worker, dangling=["true"]) == {"unused"}
    assert worker.shoal("system", "prune", "-f", "--volumes").returncode == 0
    assert worker.shoal("volume", "prune", "-af").returncode == 0
    assert list_volumes(worker) == volumes
    assert worker.shoal("image", "prune", "-af").returncode == 0
    assert worker.shoal("image", "inspect", "busybox").returncode == 0
    assert "shop_db" in manager.shoal("who-uses", "shop_data").stdout
    (warning,) = worker.call_api("/shoal/v1/node-data")["Warnings"]
    assert warning.startswith("volume shop_data exists only on node")

    assert manager.shoal("down", "-p", "shop").returncode == 0
    assert worker.shoal("volume", "prune", "-af").returncode == 0
    assert list_volumes(worker) == set()
    assert worker.shoal("image", "prune", "-af").returncode == 0
    assert worker.shoal("image", "inspect", "busybox").returncode != 0


def test_prune_keeps_volumes_of_service_scaled_to_zero(cluster: DaemonCluster) -> None:
    sources = "data", "shard-{{.Task.Slot}}", "{{.Service.Name}}-{{.Node.Hostname}}", "scratch-{{.Task.ID}}"
    mounts = [{"Type": "volume", "Source": source, "Target": f"/{index}"} for index, source in enumerate(sources)]
    template = {"ContainerSpec": {"Image": "busybox", "Mounts": mounts}}
    spec = {"Name": "db", "TaskTemplate": template, "Mode": {"Replicated": {"Replicas": 0}}}
    cluster[0].call_api("/services/create", "POST", body=spec)
    for node in cluster.daemons:
        for name in ("data", "shard-2", "db-node1", "shard-old", "scratch-abc"):
            node.call_api("/volumes/create", "POST", body={"Name": name})
        node.docker("volume", "prune", "-f", "--filter", "all=true")
        assert list_volumes(node) == {"data", "shard-2", "db-node1"}


def test_prune_deletes_nothing_while_no_manager_is_reachable(cluster: DaemonCluster) -> None:
    manager, worker = cluster.daemons
    worker.call_api("/volumes/create", "POST", body={"Name": "data"})
    assert manager.stop() == 0
    pruned = worker.shoal("volume", "prune", "-af")
    assert (pruned.returncode != 0, "no volume was pruned" in pruned.stderr) == (True, True), pruned.stderr
    assert (list_volumes(worker), list_volumes(worker, dangling=["true"])) == ({"data"}, set())
    left = worker.shoal("swarm", "leave")
    assert (left.returncode, "no manager could report which volumes" in left.stderr) == (0, True), left.stderr
