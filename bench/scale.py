"""Measures how time and memory scale, on simulated clusters of 100, 1,000 and 10,000 nodes with thirty tasks per node.

It also reports the growth factor for each tenfold step. Small clusters use the median of several runs, because one second of
background load would dominate their results.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import pairwise
from statistics import median

from bench.figure import BenchResult
from bench.hollow import format_count, measure

SIZES = ((100, 5), (1000, 3), (10_000, 1))  # nodes, rounds
TASKS_PER_NODE = 30
UNITS = {
    "connect": "s",
    "connect_cpu": "s",
    "placed": "s",
    "work": "s",
    "cpu": "s",
    "workers_cpu": "s",
    "idle_cpu": "%",
    "manager_mb": "MB",
}
GROWTH_METRICS = ("placed", "work", "cpu", "manager_mb")


def main(nodes: int = 10_000) -> Iterator[BenchResult]:
    """Measure all sizes up to `nodes`."""
    costs: dict[int, dict[str, float]] = {}
    for size, rounds in SIZES:
        if size <= nodes:
            costs[size] = _median_costs(size, rounds)
            for what, value in costs[size].items():
                yield BenchResult(name=f"{format_count(size)}_{what}", value=value, unit=UNITS[what])
    for small, large in pairwise(costs):
        for what in GROWTH_METRICS:
            name = f"{what}_{format_count(small)}_to_{format_count(large)}"
            yield BenchResult(name=name, value=costs[large][what] / costs[small][what], unit="x")


def _median_costs(size: int, rounds: int) -> dict[str, float]:
    runs = [measure(size, size * TASKS_PER_NODE) for _ in range(rounds)]
    return {what: median(getattr(run, what) for run in runs) for what in UNITS}
