"""Tests `shoal up` and `shoal down -v` on a cluster with failing hosts: every node gets the image, and every volume is removed."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from examples.lab.hosts import Host
from tests.harness.file_watch import running_watch, write_project_file
from tests.harness.lab import ClusterLab, call_host_api, lab, tasks_on
from tests.harness.wait import until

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
def made() -> Iterator[ClusterLab]:
    with lab(managers=3, workers=1) as formed:
        yield formed


@pytest.fixture(autouse=True)
def remove_stack(made: ClusterLab) -> Iterator[None]:
    """Remove the stack afterwards: both tests deploy it under the same name."""
    yield
    made.cluster.until_ready()
    made.managers[0].shoal("down", "-p", "shop")
    made.cluster.until(lambda: not any(map(tasks_on, made.hosts)), "no host runs a task")


def volume_names(host: Host) -> list[str]:
    return [volume["Name"] for volume in call_host_api(host, "/volumes")["Volumes"] or []]


def test_down_removes_volumes_from_all_nodes_despite_leader_change(made: ClusterLab, tmp_path: Path) -> None:
    (tmp_path / "compose.yaml").write_text(COMPOSE_FILE)
    (tmp_path / "Dockerfile").write_text("FROM busybox\nCMD echo here >/data/file; exec sleep 100000\n")
    leader, worker = made.cluster.leader(), made.workers[0]
    other = next(host for host in made.managers if host != leader)
    other.shoal("up", "-f", str(tmp_path / "compose.yaml"), "-p", "shop", "--wait")
    assert all(tasks_on(host) and len(volume_names(host)) == 2 for host in made.hosts)
    worker.kill()
    made.cluster.until(lambda: "Down" in {node.status for node in made.cluster.nodes()}, "the worker is marked down")
    other.shoal("down", "-v", "-p", "shop")
    leader.kill()
    until(lambda: volume_names(other) == [], "the volumes are removed from a reachable node")
    for host in (worker, leader):
        host.start()
        until(lambda host=host: volume_names(host) == [], "the volumes are removed from the restarted node")  # type: ignore[misc]


def test_watch_syncs_changed_files_to_tasks_on_all_nodes(made: ClusterLab, tmp_path: Path) -> None:
    write_project_file(tmp_path, "compose.yaml", WATCH_COMPOSE_FILE)
    write_project_file(
        tmp_path, "Dockerfile", "FROM busybox\nCOPY site /site\nCMD cat /site/page >>/runs; exec sleep 100000\n"
    )
    write_project_file(tmp_path, "site/page", "one ")
    (manager, near, _), [far] = made.managers, made.workers

    def read_runs_file(host: Host) -> str:
        return "".join(host.docker("exec", task, "cat", "/runs") for task in host.docker("ps", "-q").split())

    with running_watch(manager.url, tmp_path, "up", "--watch", "-p", "shop") as said:
        made.cluster.until_running("shop_web", 4)
        write_project_file(tmp_path, "site/page", "two ")
        for host in made.hosts:
            made.cluster.until(lambda host=host: read_runs_file(host) == "one two ", f"{host.name} has the new file")  # type: ignore[misc]
        far.freeze()
        write_project_file(tmp_path, "site/page", "three ")
        made.cluster.until(
            lambda: read_runs_file(near) == "one two three ", "an unresponsive node does not delay the others"
        )
        far.thaw()
        made.cluster.until(lambda: read_runs_file(far).endswith("three "), "the thawed node receives the file")
        assert "web" in said()
