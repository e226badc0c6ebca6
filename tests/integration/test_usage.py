"""Tests that the resource usage history of services survives manager restarts and is available from every manager."""

import json
import shutil
from collections.abc import Iterator
from typing import Any

import pytest

from tests.harness.cluster import LONG_HEARTBEAT_FLAGS, DaemonCluster, daemon_cluster
from tests.harness.daemon import Daemon
from tests.harness.wait import until

USAGE_HISTORY_PATH = "/shoal/v1/cluster/usage/history"


@pytest.fixture(scope="module")
def cluster() -> Iterator[DaemonCluster]:
    with daemon_cluster(2, 0, *LONG_HEARTBEAT_FLAGS) as made:
        made.load()
        yield made


def usage_points(daemon: Daemon) -> list[Any]:
    """Return the service's usage samples, or an empty list while any manager is unreachable."""
    found = {} if daemon.refusal(USAGE_HISTORY_PATH) else daemon.ask(USAGE_HISTORY_PATH)
    return found["Services"][0]["Points"] if found and not found["Missing"] else []


def test_every_manager_serves_usage_history_across_restarts(cluster: DaemonCluster) -> None:
    first, second = cluster.daemons
    spec = {"ContainerSpec": {"Image": "busybox", "Command": ["sleep", "100000"]}}
    first.ask("/services/create", "POST", body={"Name": "web", "TaskTemplate": spec, "Mode": {"Global": {}}})
    running = {"service": ["web"], "desired-state": ["running"]}
    until(
        lambda: [t["Status"]["State"] for t in first.ask("/tasks", filters=running)] == ["running"] * 2,
        "both tasks are running",
    )
    for one in cluster.daemons:  # nodes report soon after startup, then every 5 minutes
        one.stop()
        shutil.rmtree(one.root / "usage", ignore_errors=True)
    for one in cluster.daemons:
        one.start()
    until(
        lambda: usage_points(first) and all(node["Points"] for node in first.ask(USAGE_HISTORY_PATH)["Nodes"]),
        "both nodes have reported usage",
        every=0.2,
    )
    whole = until(lambda: usage_points(second), "both managers respond")
    assert sum(point[3] for point in whole) > 0

    for one in cluster.daemons:
        one.stop()
    # a node may report to either manager
    assert [file for one in cluster.daemons for file in (one.root / "usage").iterdir()]
    for one in cluster.daemons:
        one.start()
    until(
        lambda: usage_points(first) == usage_points(second) != [],
        "both managers return the same history again",
        every=0.2,
    )
    shown = first.shoal("stats", "--since", "1h", "web", "--json")
    assert [json.loads(shown.stdout)["Name"], shown.stderr] == ["web", ""]
    (full, _) = map(json.loads, first.shoal("node", "stats", "--json").stdout.splitlines())
    assert full["DiskPerc"].endswith("%")
    assert "CPU PEAK" in first.shoal("stats", "--since", "1h", "--nodes").stdout
    second.stop()
    assert first.ask(USAGE_HISTORY_PATH)["Missing"]
    second.start()
    cluster.until_nodes(first, 2, managers=2)
