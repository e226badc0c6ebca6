"""Measures the store on a one-member etcd on tmpfs, compared with raw puts from the same client, sequential and concurrent."""

from __future__ import annotations

import asyncio
import statistics
import time

from bench.consensus import (
    COMMITS_PER_PROPOSER,
    PROPOSERS,
    SEQUENTIAL_COMMITS,
    measure_commit_latency,
    measure_commit_rate,
)
from bench.figure import BenchResult
from manager.store.etcd.client import EtcdClient
from manager.store.etcd.log import EtcdLog
from manager.store.etcd.wire import put_op
from manager.store.store import open_store
from tests.harness.etcd import etcd

VALUE = b"x" * 200


def main() -> list[BenchResult]:
    with etcd() as server:
        return asyncio.run(measure(server.urls))


async def measure(urls: list[str]) -> list[BenchResult]:
    async with EtcdClient(urls) as client:
        lone_put, put_rate = await measure_put_latency(client), await measure_put_rate(client)
    async with open_store(EtcdLog(urls, "/bench", "bench")) as store:
        lone, rate = await measure_commit_latency(store), await measure_commit_rate(store)
    started_at = time.perf_counter()
    async with open_store(EtcdLog(urls, "/bench", "bench")):
        reopened = time.perf_counter() - started_at
    return [
        BenchResult(name="etcd_commit_1", value=lone * 1000, unit="ms", peer="put", peer_value=lone_put * 1000),
        BenchResult(name=f"etcd_commits_{PROPOSERS}", value=rate, unit="1/s", peer="puts", peer_value=put_rate),
        BenchResult(
            name=f"etcd_reopen_{SEQUENTIAL_COMMITS + PROPOSERS * COMMITS_PER_PROPOSER}",
            value=reopened * 1000,
            unit="ms",
        ),
    ]


async def measure_put_latency(client: EtcdClient) -> float:
    """Return the median latency of sequential puts, in seconds."""
    taken = []
    for number in range(SEQUENTIAL_COMMITS):
        started_at = time.perf_counter()
        await client.txn([], [put_op(b"/raw/lone%d" % number, VALUE)])
        taken.append(time.perf_counter() - started_at)
    return statistics.median(taken)


async def measure_put_rate(client: EtcdClient) -> float:

    async def write(writer: int) -> None:
        for number in range(COMMITS_PER_PROPOSER):
            await client.txn([], [put_op(b"/raw/%d.%d" % (writer, number), VALUE)])

    started_at = time.perf_counter()
    await asyncio.gather(*map(write, range(PROPOSERS)))
    return PROPOSERS * COMMITS_PER_PROPOSER / (time.perf_counter() - started_at)
