"""Averages a node's readings into the load of one usage report. It performs no I/O.

Previews and builds do not count, because they are the first to be killed, and most of them yield the CPU. Nor does the CPU
time of backups, which use every core.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import pairwise
from typing import NamedTuple

from common.model.overload import CPU, MEMORY, PROXY, RECOVERED_USAGE
from common.protocol.wire import NodeLoad, ResourceLoad

HOST_CONSUMER = "the host, outside of containers"


class Workload(NamedTuple):
    """Describes a container, build step or backup. `name` is a phrase such as "service shop_web". Only a task has a `service_id`."""

    name: str
    service_id: str = ""
    memory_limit: int = 0
    is_expendable: bool = False


class WorkloadReading(NamedTuple):
    """Holds cumulative CPU nanoseconds, and bytes of memory without page cache."""

    workload: Workload
    cpu: int
    memory: int


class LoadReading(NamedTuple):
    """Holds one reading of a node, in the units of WorkloadReading. `at` is in monotonic seconds, and `workloads` are by ID."""

    at: float
    cpu_busy: int
    cpu_total: int
    memory_used: int
    memory_total: int
    workloads: Mapping[str, WorkloadReading]
    proxy: ResourceLoad


Shares = dict[str, float]  # of one resource, by consumer


def summarize_load(readings: Sequence[LoadReading]) -> NodeLoad:
    """Return the load between the first and the last of at least two readings."""

    def average(measure: Callable[[LoadReading, LoadReading], Shares]) -> Shares:
        averages: Shares = defaultdict(float)
        for before, after in pairwise(readings):
            for name, share in measure(before, after).items():
                averages[name] += share * (after.at - before.at) / seconds
        return averages

    seconds = max(readings[-1].at - readings[0].at, 1e-3)
    resources = {
        CPU: _sum_shares(average(_cpu_shares)),
        MEMORY: _sum_shares(average(lambda _, reading: _memory_shares(reading))),
        PROXY: _sum_shares(average(lambda _, reading: {reading.proxy.consumer: reading.proxy.share})),
    }

    limits = average(lambda _, reading: _memory_limit_shares(reading))
    near_limit = {service_id: round(share, 3) for service_id, share in limits.items() if share >= RECOVERED_USAGE}
    return NodeLoad(round(seconds, 1), resources, near_limit)


def _sum_shares(shares: Shares) -> ResourceLoad:
    total = min(sum(shares.values()), 1.0)
    return ResourceLoad(round(total, 3), max(shares, key=shares.__getitem__))


def _cpu_shares(before: LoadReading, after: LoadReading) -> Shares:
    amounts = []
    for id, reading in after.workloads.items():
        earlier = before.workloads.get(id)
        start = earlier.cpu if earlier and earlier.cpu <= reading.cpu else 0  # a restart resets the counter
        amounts.append((reading.workload, reading.cpu - start))
    return _attribute_usage(after.cpu_busy - before.cpu_busy, after.cpu_total - before.cpu_total, amounts)


def _memory_shares(reading: LoadReading) -> Shares:
    amounts = ((each.workload, each.memory) for each in reading.workloads.values())
    return _attribute_usage(reading.memory_used, reading.memory_total, amounts)


def _attribute_usage(used: int, capacity: int, amounts: Iterable[tuple[Workload, int]]) -> Shares:
    """Divide a node's usage between its workloads and the host."""
    capacity = max(capacity, 1)
    shares: Shares = defaultdict(float)
    for workload, amount in amounts:
        used -= amount
        if not workload.is_expendable:
            shares[workload.name] += amount / capacity
    shares[HOST_CONSUMER] = max(used, 0) / capacity
    return shares


def _memory_limit_shares(reading: LoadReading) -> Shares:
    """Return the share of its limit that each service's fullest task uses, by service ID."""
    shares: Shares = defaultdict(float)
    for workload, _, memory in reading.workloads.values():
        if workload.service_id and workload.memory_limit > 0 and not workload.is_expendable:
            shares[workload.service_id] = max(shares[workload.service_id], memory / workload.memory_limit)
    return shares
