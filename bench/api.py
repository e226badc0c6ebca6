"""Measures requests per second of GET /containers/json with 100 running containers, over one keep-alive connection."""

from __future__ import annotations

import time

from bench.daemons import BenchDaemon, run_dockerd, run_shoald
from bench.figure import BenchResult, interleaved_medians
from bench.memory import start_container

CONTAINERS = 100
ROUND_SECONDS = 2.0
ROUNDS = 5


def main() -> list[BenchResult]:
    with run_shoald() as (ours, _), run_dockerd() as theirs:
        peers = [ours] if theirs is None else [ours, theirs]
        for peer in peers:
            for _ in range(CONTAINERS):
                start_container(peer)
        rates = interleaved_medians(ROUNDS, *(lambda peer=peer: measure_request_rate(peer) for peer in peers))
        peer_value = rates[1] if theirs is not None else None
        name = "docker" if theirs is not None else ""
        return [BenchResult(name="containers_json", value=rates[0], unit="1/s", peer=name, peer_value=peer_value)]


def measure_request_rate(peer: BenchDaemon) -> float:
    started_at = time.perf_counter()
    count = 0
    while (taken := time.perf_counter() - started_at) < ROUND_SECONDS:
        assert len(peer.client.get("/containers/json")) == CONTAINERS
        count += 1
    return count / taken
