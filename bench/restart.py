"""Measures the time from starting `shoald` to its first response, with 300 running containers and with none."""

from __future__ import annotations

import time

from bench.daemons import run_shoald
from bench.figure import BenchResult, interleaved_medians
from bench.memory import start_container
from tests.harness.daemon import Daemon

CONTAINERS = 300
ROUNDS = 3


def main() -> list[BenchResult]:
    with run_shoald(new=True) as (ours, daemon):
        [empty] = interleaved_medians(ROUNDS, lambda: _time_restart(daemon))
        ours.client.close()
        for _ in range(CONTAINERS):
            start_container(ours)
        [full] = interleaved_medians(ROUNDS, lambda: _time_restart(daemon))
        assert len(daemon.call_api("/containers/json")) == CONTAINERS
    return [BenchResult(name=f"restart_{CONTAINERS}", value=full, unit="ms", peer="no containers", peer_value=empty)]


def _time_restart(daemon: Daemon) -> float:
    """Restart the daemon and return the milliseconds until it responds."""
    daemon.stop()
    started_at = time.perf_counter()
    daemon.start(wait=False)
    while not daemon.is_responding():
        time.sleep(0.01)
    return (time.perf_counter() - started_at) * 1000
