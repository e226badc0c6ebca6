"""How long `shoald` takes from its start to its first answer, with 300 containers that run and with none."""

from __future__ import annotations

import time

from bench.figure import Figure, medians
from bench.memory import start
from bench.peers import shoal
from tests.harness.daemon import Daemon

CONTAINERS = 300
ROUNDS = 3


def main() -> list[Figure]:
    with shoal(new=True) as (ours, daemon):
        [empty] = medians(ROUNDS, lambda: _restart(daemon))
        ours.client.close()
        for _ in range(CONTAINERS):
            start(ours)
        [full] = medians(ROUNDS, lambda: _restart(daemon))
        assert len(daemon.ask("/containers/json")) == CONTAINERS
    return [Figure(name=f"restart_{CONTAINERS}", value=full, unit="ms", peer="no containers", peer_value=empty)]


def _restart(daemon: Daemon) -> float:
    """Milliseconds."""
    daemon.stop()
    begin = time.perf_counter()
    daemon.start(wait=False)
    while not daemon.answers():
        time.sleep(0.01)
    return (time.perf_counter() - begin) * 1000
