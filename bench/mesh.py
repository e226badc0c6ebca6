"""One network that all nodes of a hollow cluster are on: what one more task on it costs, since every node hears of it, and what one
change of a service with a task on every node costs, since every node hears of the whole service.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from statistics import median
from typing import Any

from bench.client import poll_until
from bench.figure import BenchResult
from bench.hollow import WAIT_TIMEOUT, HollowCluster, format_count, run_hollow_cluster

ROUNDS = 5
NETWORK = {"Name": "mesh", "Driver": "overlay", "IPAM": {"Config": [{"Subnet": "172.30.0.0/16"}]}}
QUIET_PERIOD = 3.0  # seconds in which nothing may change any more


def main(nodes: int = 1000) -> list[BenchResult]:
    with run_hollow_cluster(nodes) as cast:
        network = cast.client.post("/networks/create", NETWORK)["Id"]
        begin, before = time.monotonic(), cast.manager_cpu_seconds()
        cast.client.post("/services/create", _service_spec("everywhere", network, {"Global": {}}))
        poll_until(lambda: cast.count_peers() >= nodes * (nodes - 1), WAIT_TIMEOUT)
        _wait_until_quiet(cast)
        filled = BenchResult(
            name=f"mesh_fill_{format_count(nodes)}_s", value=time.monotonic() - begin - QUIET_PERIOD, unit="s"
        )
        filling = BenchResult(
            name=f"mesh_fill_{format_count(nodes)}_cpu_s", value=cast.manager_cpu_seconds() - before, unit="s"
        )
        one = [
            _measure_change(cast, nodes, lambda number=number: _add_task(cast, network, number))
            for number in range(ROUNDS)
        ]  # type: ignore[misc]
        waits, costs = zip(*one, strict=True)
        return [
            filled,
            filling,
            BenchResult(name=f"mesh_one_more_{format_count(nodes)}_s", value=median(waits), unit="s"),
            BenchResult(name=f"mesh_one_more_{format_count(nodes)}_cpu_ms", value=median(costs) * 1e3, unit="ms"),
        ]


def _measure_change(cast: HollowCluster, nodes: int, change: Callable[[], None]) -> tuple[float, float]:
    """Seconds until every other node has heard of one more task, and the manager's processor seconds for it."""
    idle = _idle_cpu_share(cast)
    known, before, begin = cast.count_peers(), cast.manager_cpu_seconds(), time.monotonic()
    change()
    poll_until(lambda: cast.count_peers() >= known + nodes - 1, WAIT_TIMEOUT)
    heard = time.monotonic() - begin
    _wait_until_quiet(cast)
    spent = time.monotonic() - begin
    return heard, cast.manager_cpu_seconds() - before - idle * spent


def _idle_cpu_share(cast: HollowCluster) -> float:
    """The share of a processor that the manager takes for signs of life."""
    before, begin = cast.manager_cpu_seconds(), time.monotonic()
    time.sleep(QUIET_PERIOD)
    return (cast.manager_cpu_seconds() - before) / (time.monotonic() - begin)


def _wait_until_quiet(cast: HollowCluster) -> None:
    """Until the manager has nothing to do but to hear signs of life."""
    last, since = -1, time.monotonic()
    while time.monotonic() - since < QUIET_PERIOD:
        if (known := cast.count_peers()) != last:
            last, since = known, time.monotonic()
        time.sleep(0.1)


def _add_task(cast: HollowCluster, network: str, number: int) -> None:
    cast.client.post("/services/create", _service_spec(f"more{number}", network, {"Replicated": {"Replicas": 1}}))


def _service_spec(name: str, network: str, mode: dict[str, Any]) -> dict[str, Any]:
    return {
        "Name": name,
        "TaskTemplate": {
            "ContainerSpec": {"Image": "busybox:latest", "Args": ["sleep", "100000"]},
            "Networks": [{"Target": network}],
        },
        "Mode": mode,
    }
