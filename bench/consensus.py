"""Measures commit latency and throughput of the store on a single-node Raft log, with fsync."""

from __future__ import annotations

import asyncio
import statistics
import tempfile
import time
from pathlib import Path

from bench.figure import BenchResult
from common.model import Task
from manager.store.base import PutObject
from manager.store.raft.log import RaftLog
from manager.store.store import StateStore, open_store

SEQUENTIAL_COMMITS = 500
PROPOSERS = 512
COMMITS_PER_PROPOSER = 40


def main() -> list[BenchResult]:
    with tempfile.TemporaryDirectory(prefix="shoal-bench-") as directory:
        return asyncio.run(measure(Path(directory)))


async def measure(folder: Path) -> list[BenchResult]:
    async with open_store(RaftLog(folder, "bench")) as store:
        lone = await measure_commit_latency(store)
        rate = await measure_commit_rate(store)
    started_at = time.perf_counter()
    async with open_store(RaftLog(folder, "bench")):
        reopened = time.perf_counter() - started_at
    return [
        BenchResult(name="commit_1", value=lone * 1000, unit="ms"),
        BenchResult(name=f"commits_{PROPOSERS}", value=rate, unit="1/s"),
        BenchResult(
            name=f"reopen_{SEQUENTIAL_COMMITS + PROPOSERS * COMMITS_PER_PROPOSER}", value=reopened * 1000, unit="ms"
        ),
    ]


async def measure_commit_latency(store: StateStore, turn: int = 0) -> float:
    """Return the median latency of sequential commits, in seconds. Each `turn` writes different objects."""
    taken = []
    for number in range(SEQUENTIAL_COMMITS):
        started_at = time.perf_counter()
        await store.commit([PutObject(Task(id=f"lone{turn}.{number}", service_id="lone", slot=number + 1))])
        taken.append(time.perf_counter() - started_at)
    return statistics.median(taken)


async def measure_commit_rate(store: StateStore) -> float:

    async def propose(proposer: int) -> None:
        for number in range(COMMITS_PER_PROPOSER):
            await store.commit([PutObject(Task(id=f"{proposer}.{number}", service_id=f"{proposer}", slot=number + 1))])

    started_at = time.perf_counter()
    await asyncio.gather(*map(propose, range(PROPOSERS)))
    return PROPOSERS * COMMITS_PER_PROPOSER / (time.perf_counter() - started_at)
