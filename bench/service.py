"""Measures the time until all 100 tasks of a service run on one node, compared with Docker Swarm."""

from __future__ import annotations

import time
from typing import Any

from bench.client import poll_until
from bench.daemons import BenchDaemon, run_dockerd, run_shoald
from bench.figure import BenchResult, interleaved_medians

TASKS = 100
ROUNDS = 3


def main() -> list[BenchResult]:
    with run_shoald() as (ours, _), run_dockerd() as theirs:
        ours.ensure_swarm()
        if theirs is None:
            [value] = interleaved_medians(ROUNDS, lambda: time_service_start(ours, TASKS))
            return [BenchResult(name=f"tasks_{TASKS}_running", value=value, unit="s")]
        theirs.ensure_swarm()
        value, peer_value = interleaved_medians(
            ROUNDS, lambda: time_service_start(ours, TASKS), lambda: time_service_start(theirs, TASKS)
        )
        return [
            BenchResult(
                name=f"tasks_{TASKS}_running", value=value, unit="s", peer="docker swarm", peer_value=peer_value
            )
        ]


def time_service_start(peer: BenchDaemon, count: int) -> float:
    """Return the seconds from a service's creation until all its tasks run. The service is removed afterward."""
    started_at = time.monotonic()
    id = peer.client.post("/services/create", service_spec("bench", peer.image_id(), count))["ID"]
    end = poll_until(lambda: count_running_tasks(peer, id) >= count)
    peer.client.delete(f"/services/{id}")
    poll_until(lambda: not peer.client.get("/containers/json?all=1"))
    return end - started_at


def service_spec(name: str, image: str, replicas: int) -> dict[str, Any]:
    return {
        "Name": name,
        "TaskTemplate": {"ContainerSpec": {"Image": image, "Command": ["sleep", "100000"], "StopSignal": "SIGKILL"}},
        "Mode": {"Replicated": {"Replicas": replicas}},
    }


def count_running_tasks(peer: BenchDaemon, service_id: str) -> int:
    tasks = peer.client.get("/tasks", service=[service_id])
    return sum(task["Status"]["State"] == "running" for task in tasks)
