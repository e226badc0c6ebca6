"""Tests rebalancing on real nodes: tasks move to a node that becomes available."""

import json
import re
import time
from collections import Counter
from collections.abc import Iterator

import pytest

from examples.lab.cluster import Cluster
from manager.api.cluster.balance import PATH as BALANCE
from tests.harness.cluster import DaemonCluster, daemon_cluster
from tests.harness.lab import call_host_api, lab
from tests.harness.services import SLEEP
from tests.harness.wait import until

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def cluster() -> Iterator[DaemonCluster]:
    with daemon_cluster(1, 1) as nodes:
        nodes.load()
        yield nodes


def tasks_per_node(cluster: DaemonCluster, service: str) -> dict[str, int]:
    """Return the number of the service's running tasks on each node."""
    tasks = cluster[0].call_api("/tasks", filters={"service": [service], "desired-state": ["running"]})
    return Counter(task["NodeID"] for task in tasks if task["Status"]["State"] == "running")


def test_manual_rebalance_moves_tasks_to_a_reactivated_node(cluster: DaemonCluster) -> None:
    manager, worker = cluster.daemons
    ids = cluster.node_id(manager), cluster.node_id(worker)
    manager.docker("node", "update", "--availability", "pause", ids[1])
    create = ("service", "create", "-d", "--stop-signal", "KILL", "--replicas", "2")
    manager.docker(*create, "--update-monitor", "100ms", "--name", "web", "busybox", "sleep", "100000")
    mount = "type=volume,source=data,target=/data"
    manager.docker(*create, "--mount", mount, "--name", "db", "busybox", "sleep", "100000")
    until(
        lambda: tasks_per_node(cluster, "web") == tasks_per_node(cluster, "db") == {ids[0]: 2},
        "all tasks run on one node",
    )
    assert "No tasks need to move" in manager.shoal("node", "rebalance").stdout

    manager.docker("node", "update", "--availability", "active", ids[1])
    planned = [
        json.loads(line) for line in manager.shoal("node", "rebalance", "--dry-run", "--json").stdout.splitlines()
    ]
    assert [(move["Task"].partition(".")[0], len(move["To"]) > 0) for move in planned] == [("web", True)]
    assert tasks_per_node(cluster, "web") == {ids[0]: 2}
    moved = manager.shoal("node", "rebalance")
    assert (moved.returncode, "web." in moved.stdout) == (0, True), moved.stderr
    assert tasks_per_node(cluster, "web") == {ids[0]: 1, ids[1]: 1}
    assert tasks_per_node(cluster, "db") == {ids[0]: 2}, "tasks with local data are not moved"
    assert (
        "tasks are not moved: the service uses node-local storage"
        in manager.shoal("service", "inspect", "--pretty", "db").stdout
    )
    assert manager.shoal("swarm", "update", "--rebalance").returncode == 0
    assert manager.call_api(BALANCE) == {"Always": True, "UnderWay": False}
    assert manager.shoal("swarm", "update", "--rebalance=false").returncode == 0
    manager.docker("service", "rm", "web", "db")


@pytest.mark.slow
def test_automatic_rebalance_moves_tasks_when_a_node_joins_or_returns() -> None:
    with lab(1, 1, form=False, clocks=True) as lab_cluster:
        (manager, worker), cluster = lab_cluster.hosts, lab_cluster.cluster
        Cluster([manager]).form()
        manager.shoal("swarm", "update", "--rebalance")
        create = ("service", "create", "-d", "--no-resolve-image", "--stop-signal", "KILL", "--replicas", "2")
        manager.docker(*create, "--update-monitor", "100ms", "--name", "web", "busybox", *SLEEP)
        started_at = int(time.time())

        def assert_rebalanced(after: int) -> None:
            """Advance the manager's clock past the time that a node must be up, and update the swarm to trigger a check."""
            cluster.until(lambda: call_host_api(manager, BALANCE)["UnderWay"], "a rebalance is pending")
            manager.set_clock(after)
            manager.docker("swarm", "update", "--task-history-limit", str(after))
            cluster.until(lambda: not call_host_api(manager, BALANCE)["UnderWay"], "the rebalance has finished")
            assert sorted(task.host for task in cluster.running("web")) == [manager.name, worker.name]

        cluster.until_running("web", 2)
        cluster.join(worker)
        assert_rebalanced(after=60)
        worker.kill()
        cluster.until_running("web", 2, without=[worker])
        worker.start()
        assert_rebalanced(after=120)

        events = manager.docker(
            "events", "--since", str(started_at), "--until", str(int(time.time()) + 120), "--filter", "type=service"
        )
        assert len(re.findall(r"rebalance=web\.\d from manager1 to worker1", events)) == 2
