"""Tests `shoal up` and `shoal down -v` on a cluster with failing hosts: every node gets the image, and every volume is removed."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from examples.lab.hosts import Host
from tests.harness.file_watch import running_watch, write_project_file
from tests.harness.lab import ClusterLab, call_host_api, lab, tasks_on
from tests.harness.wait import until

pytestmark = pytest.mark.long

COMPOSE_FILE = """
services:
  web:
    build: .
    stop_signal: SIGKILL
    volumes: ["data:/data", "/anonymous"]
    deploy: {mode: global}
volumes: {data: {}}
"""
WATCH_COMPOSE_FILE = """
services:
  web:
    build: .
    stop_signal: SIGKILL
    deploy: {mode: global}
    develop:
      watch: [{action: sync+restart, path: ./site, target: /site}]
"""


@pytest.fixture(scope="module")
def cluster_lab() -> Iterator[ClusterLab]:
    with lab(managers=3, workers=1) as running_lab:
        yield running_lab


@pytest.fixture(autouse=True)
def remove_stack(cluster_lab: ClusterLab) -> Iterator[None]:
    """Remove the stack afterwards: both tests deploy it under the same name."""
    yield
    cluster_lab.cluster.until_ready()
    cluster_lab.managers[0].shoal("down", "-p", "shop")
    cluster_lab.cluster.until(lambda: not any(map(tasks_on, cluster_lab.hosts)), "no host runs a task")


def volume_names(host: Host) -> list[str]:
    return [volume["Name"] for volume in call_host_api(host, "/volumes")["Volumes"] or []]


def test_down_removes_volumes_from_all_nodes_despite_leader_change(cluster_lab: ClusterLab, tmp_path: Path) -> None:
    (tmp_path / "compose.yaml").write_text(COMPOSE_FILE)
    (tmp_path / "Dockerfile").write_text("FROM busybox\nCMD echo here >/data/file; exec sleep 100000\n")
    leader, worker = cluster_lab.cluster.leader(), cluster_lab.workers[0]
    other = next(host for host in cluster_lab.managers if host != leader)
    other.shoal("up", "-f", str(tmp_path / "compose.yaml"), "-p", "shop", "--wait")
    assert all(tasks_on(host) and len(volume_names(host)) == 2 for host in cluster_lab.hosts)
    worker.kill()
    cluster_lab.cluster.until(
        lambda: "Down" in {node.status for node in cluster_lab.cluster.nodes()}, "the worker is marked down"
    )
    other.shoal("down", "-v", "-p", "shop")
    leader.kill()
    until(lambda: volume_names(other) == [], "the volumes are removed from a reachable node")
    for host in (worker, leader):
        host.start()
        until(lambda host=host: volume_names(host) == [], "the volumes are removed from the restarted node")  # type: ignore[misc]


def test_watch_syncs_changed_files_to_tasks_on_all_nodes(cluster_lab: ClusterLab, tmp_path: Path) -> None:
    write_project_file(tmp_path, "compose.yaml", WATCH_COMPOSE_FILE)
    write_project_file(
        tmp_path, "Dockerfile", "FROM busybox\nCOPY site /site\nCMD cat /site/page >>/runs; exec sleep 100000\n"
    )
    write_project_file(tmp_path, "site/page", "one ")
    (manager, other_manager, _), [worker] = cluster_lab.managers, cluster_lab.workers

    def read_runs_file(host: Host) -> str:
        return "".join(host.docker("exec", task, "cat", "/runs") for task in host.docker("ps", "-q").split())

    with running_watch(manager.url, tmp_path, "up", "--watch", "-p", "shop") as read_output:
        cluster_lab.cluster.until_running("shop_web", 4)
        write_project_file(tmp_path, "site/page", "two ")
        for host in cluster_lab.hosts:
            cluster_lab.cluster.until(
                lambda host=host: read_runs_file(host) == "one two ", f"{host.name} has the new file"
            )  # type: ignore[misc]
        worker.freeze()
        write_project_file(tmp_path, "site/page", "three ")
        cluster_lab.cluster.until(
            lambda: read_runs_file(other_manager) == "one two three ", "an unresponsive node does not delay the others"
        )
        worker.thaw()
        cluster_lab.cluster.until(
            lambda: read_runs_file(worker).endswith("three "), "the thawed node receives the file"
        )
        assert "web" in read_output()
