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
    with daemon_cluster(2, 0, *LONG_HEARTBEAT_FLAGS) as daemons:
        daemons.load()
        yield daemons


def usage_points(daemon: Daemon) -> list[Any]:
    """Return the service's usage samples, or an empty list while any manager is unreachable."""
    history = {} if daemon.api_error(USAGE_HISTORY_PATH) else daemon.call_api(USAGE_HISTORY_PATH)
    return history["Services"][0]["Points"] if history and not history["Missing"] else []


def test_every_manager_serves_usage_history_across_restarts(cluster: DaemonCluster) -> None:
    first, second = cluster.daemons
    spec = {"ContainerSpec": {"Image": "busybox", "Command": ["sleep", "100000"]}}
    first.call_api("/services/create", "POST", body={"Name": "web", "TaskTemplate": spec, "Mode": {"Global": {}}})
    running = {"service": ["web"], "desired-state": ["running"]}
    until(
        lambda: [t["Status"]["State"] for t in first.call_api("/tasks", filters=running)] == ["running"] * 2,
        "both tasks are running",
    )
    for member in cluster.daemons:  # nodes report soon after startup, then every 5 minutes
        member.stop()
        shutil.rmtree(member.root / "usage", ignore_errors=True)
    for member in cluster.daemons:
        member.start()
    until(
        lambda: usage_points(first) and all(node["Points"] for node in first.call_api(USAGE_HISTORY_PATH)["Nodes"]),
        "both nodes have reported usage",
        every=0.2,
    )
    points = until(lambda: usage_points(second), "both managers respond")
    assert sum(point[3] for point in points) > 0

    for member in cluster.daemons:
        member.stop()
    # a node may report to either manager
    assert [file for member in cluster.daemons for file in (member.root / "usage").iterdir()]
    for member in cluster.daemons:
        member.start()
    until(
        lambda: usage_points(first) == usage_points(second) != [],
        "both managers return the same history again",
        every=0.2,
    )
    result = first.shoal("stats", "--since", "1h", "web", "--json")
    assert [json.loads(result.stdout)["Name"], result.stderr] == ["web", ""]
    (node_stats, _) = map(json.loads, first.shoal("node", "stats", "--json").stdout.splitlines())
    assert node_stats["DiskPerc"].endswith("%")
    assert "CPU PEAK" in first.shoal("stats", "--since", "1h", "--nodes").stdout
    second.stop()
    assert first.call_api(USAGE_HISTORY_PATH)["Missing"]
    second.start()
    cluster.until_nodes(first, 2, managers=2)
