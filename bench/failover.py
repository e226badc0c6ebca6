"""Measures recovery time in a lab cluster of three managers and two workers, with default settings.

The leader is lost through a power cut (silently, since its link is removed first) or a SIGKILL of its manager process, and the
time runs until another manager acknowledges a service create. A worker is lost through a power cut, and the time runs until its
tasks run elsewhere.
"""

from __future__ import annotations

import http.client
import statistics
import time
from collections import Counter
from collections.abc import Callable
from itertools import count
from pathlib import Path

from bench.client import ApiClient
from bench.figure import BenchResult
from examples.lab.host import Host
from tests.harness.lab import ClusterLab, lab

ROUNDS = 9
WORKER_ROUNDS = 3
REPLICAS = 6
SLEEP = ["sleep", "100000"]
_REQUEST_TIMEOUT = 10.0  # seconds
_service_counter = count(1)


def main() -> list[BenchResult]:
    with lab(managers=3, workers=2) as testbed:
        cuts = [time_leader_failover(testbed, Host.kill) for _ in range(ROUNDS)]
        kills = [time_leader_failover(testbed, lambda leader: leader.kill_daemon("manager")) for _ in range(ROUNDS)]
        workers = [time_worker_failover(testbed) for _ in range(WORKER_ROUNDS)]
    figures = (
        ("leader_power_cut", statistics.median(cuts)),
        ("leader_power_cut_worst", max(cuts)),
        ("leader_killed", statistics.median(kills)),
        ("leader_killed_worst", max(kills)),
        ("worker_power_cut", statistics.median(workers)),
    )
    return [BenchResult(name=name, value=value, unit="s") for name, value in figures]


def time_leader_failover(testbed: ClusterLab, lose: Callable[[Host], None]) -> float:
    """Return the seconds until the next service create succeeds. The cluster is restored before returning."""
    leader = testbed.cluster.leader()
    other = next(manager for manager in testbed.managers if manager.name != leader.name)
    created = f"next{next(_service_counter)}"
    started = time.monotonic()
    lose(leader)
    while not _try_create_service(other, created):
        time.sleep(0.01)
    taken = time.monotonic() - started
    leader.start()
    testbed.cluster.until_ready()
    testbed.cluster.ask("service", "rm", created)
    return taken


def _try_create_service(manager: Host, name: str) -> bool:
    """Return whether this manager acknowledges a new service with no replicas."""
    client = ApiClient(Path(manager.url.removeprefix("unix://")), timeout=_REQUEST_TIMEOUT)
    task = {"ContainerSpec": {"Image": "busybox:latest", "Command": SLEEP}}
    try:
        client.post("/services/create", {"Name": name, "TaskTemplate": task, "Mode": {"Replicated": {"Replicas": 0}}})
    except (OSError, RuntimeError, http.client.HTTPException) as error:
        return "already" in str(error)  # an earlier attempt succeeded after timing out
    finally:
        client.close()
    return True


def time_worker_failover(testbed: ClusterLab) -> float:
    """Return the seconds until all tasks of a lost worker run elsewhere."""
    replicas = ("--replicas", str(REPLICAS), "--stop-signal", "KILL")
    testbed.cluster.ask(
        "service", "create", "--detach", "--no-resolve-image", "--name", "web", *replicas, "busybox", *SLEEP
    )
    testbed.cluster.until_running("web", REPLICAS)
    busy = Counter(task.host for task in testbed.cluster.running("web"))
    victim = max(testbed.workers, key=lambda worker: busy[worker.name])
    assert busy[victim.name], "no worker runs any of the tasks"
    started = time.monotonic()
    victim.kill()
    testbed.cluster.until_running("web", REPLICAS, without=[victim])
    taken = time.monotonic() - started
    victim.start()
    testbed.cluster.until_ready()
    testbed.cluster.ask("service", "rm", "web")
    return taken
