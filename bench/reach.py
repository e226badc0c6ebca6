"""Measures `docker exec` through a manager into a task on another node, compared with a task on the manager's own node."""

from __future__ import annotations

import subprocess
import time

from bench.figure import BenchResult, interleaved_medians
from examples.lab.host import Host
from tests.harness.lab import lab

ROUNDS = 40


def main() -> list[BenchResult]:
    with lab(managers=1, workers=1) as testbed:
        manager = testbed.managers[0]
        testbed.cluster.ask(
            "service", "create", "--detach", "--name", "task", "--mode", "global", "busybox", "sleep", "100000"
        )
        testbed.cluster.until_running("task", 2)
        names = [f"task.{host.docker('info', '--format', '{{.Swarm.NodeID}}').strip()}" for host in testbed.hosts]
        own, other = interleaved_medians(ROUNDS, *(lambda name=name: _time_exec(manager, name) for name in names))
    return [BenchResult(name="exec_on_another_node_ms", value=other, unit="ms", peer="on its own node", peer_value=own)]


def _time_exec(manager: Host, name: str) -> float:
    started_at = time.perf_counter()
    subprocess.run(["docker", "-H", manager.url, "exec", name, "true"], check=True)
    return (time.perf_counter() - started_at) * 1000
