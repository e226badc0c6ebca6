"""Measures a network that spans all nodes of a simulated cluster, where every change is sent to every node.

It reports the cost of starting a global service on the network, and of adding one more task.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from statistics import median
from typing import Any

from bench.client import poll_until
from bench.figure import BenchResult
from bench.hollow import WAIT_TIMEOUT, HollowCluster, format_count, run_hollow_cluster

ROUNDS = 5
NETWORK = {"Name": "mesh", "Driver": "overlay", "IPAM": {"Config": [{"Subnet": "172.30.0.0/16"}]}}
QUIET_PERIOD = 3.0  # seconds without change that count as converged


def main(nodes: int = 1000) -> Iterator[BenchResult]:
    with run_hollow_cluster(nodes) as cluster:
        network = cluster.client.post("/networks/create", NETWORK)["Id"]
        started_at, before = time.monotonic(), cluster.manager_cpu_seconds()
        cluster.client.post("/services/create", _service_spec("everywhere", network, {"Global": {}}))
        poll_until(lambda: cluster.count_peers() >= nodes * (nodes - 1), WAIT_TIMEOUT)
        _wait_until_quiet(cluster)
        yield BenchResult(
            name=f"mesh_fill_{format_count(nodes)}_s", value=time.monotonic() - started_at - QUIET_PERIOD, unit="s"
        )
        yield BenchResult(
            name=f"mesh_fill_{format_count(nodes)}_cpu_s", value=cluster.manager_cpu_seconds() - before, unit="s"
        )
        one = [
            _measure_change(cluster, nodes, lambda number=number: _add_task(cluster, network, number))  # type: ignore[misc]
            for number in range(ROUNDS)
        ]
        waits, costs = zip(*one, strict=True)
        yield BenchResult(name=f"mesh_one_more_{format_count(nodes)}_s", value=median(waits), unit="s")
        yield BenchResult(name=f"mesh_one_more_{format_count(nodes)}_cpu_ms", value=median(costs) * 1e3, unit="ms")


def _measure_change(cluster: HollowCluster, nodes: int, change: Callable[[], None]) -> tuple[float, float]:
    """Return the seconds until all other nodes know of one more task, and the manager's CPU seconds for it."""
    idle = _idle_cpu_share(cluster)
    known, before, started_at = cluster.count_peers(), cluster.manager_cpu_seconds(), time.monotonic()
    change()
    poll_until(lambda: cluster.count_peers() >= known + nodes - 1, WAIT_TIMEOUT)
    heard = time.monotonic() - started_at
    _wait_until_quiet(cluster)
    spent = time.monotonic() - started_at
    return heard, cluster.manager_cpu_seconds() - before - idle * spent


def _idle_cpu_share(cluster: HollowCluster) -> float:
    """Return the fraction of a CPU that the manager spends on heartbeats."""
    before, started_at = cluster.manager_cpu_seconds(), time.monotonic()
    time.sleep(QUIET_PERIOD)
    return (cluster.manager_cpu_seconds() - before) / (time.monotonic() - started_at)


def _wait_until_quiet(cluster: HollowCluster) -> None:
    """Wait until the peer count stops changing, so that the manager handles only heartbeats."""
    last, since = -1, time.monotonic()
    while time.monotonic() - since < QUIET_PERIOD:
        if (known := cluster.count_peers()) != last:
            last, since = known, time.monotonic()
        time.sleep(0.1)


def _add_task(cluster: HollowCluster, network: str, number: int) -> None:
    cluster.client.post("/services/create", _service_spec(f"more{number}", network, {"Replicated": {"Replicas": 1}}))


def _service_spec(name: str, network: str, mode: dict[str, Any]) -> dict[str, Any]:
    return {
        "Name": name,
        "TaskTemplate": {
            "ContainerSpec": {"Image": "busybox:latest", "Args": ["sleep", "100000"]},
            "Networks": [{"Target": network}],
        },
        "Mode": mode,
    }
