"""Measures the longest time for which one request blocks the manager's event loop.

Each scenario of tests/unit/scaling makes one list as long as its limit allows, and runs against a manager with an in-memory log.
The figure is the CPU time of the loop's thread in its longest callback, so other load on the machine hardly affects it. It includes
the control loops that react to the request.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import chain
from unittest.mock import patch

from bench.figure import BenchResult
from manager.gc_tuning import run_periodic_gc
from tests.unit.scaling.scenarios import Scenario, all_scenarios, prepared_manager, run_scenario

MAX_ENTRIES = 20_000  # for the lists that Shoal generates, which reach the body size limit before their own
TARGET_MS = 100


def main() -> list[BenchResult]:
    """Return the scenarios that miss the target at their limit and at a tenth of it, and the slowest of the others."""
    scenarios = [scenario for scenario in all_scenarios() if scenario.on_manager]
    at_limit = [(asyncio.run(_measure(scenario, 1)), scenario) for scenario in scenarios]
    slow = [(result, asyncio.run(_measure(scenario, 10))) for result, scenario in at_limit if result.value > TARGET_MS]
    slowest_other = max((result for result, _ in at_limit if result.value <= TARGET_MS), key=lambda r: r.value)
    return [*chain.from_iterable(slow), slowest_other]


async def _measure(scenario: Scenario, divisor: int) -> BenchResult:
    count = min(scenario.limit, MAX_ENTRIES) // divisor
    body = scenario.build(count)
    async with asyncio.TaskGroup() as group, prepared_manager(scenario, count) as api:
        collector = group.create_task(run_periodic_gc())
        with _time_callbacks() as durations:
            await asyncio.create_task(run_scenario(scenario, api, body))
        collector.cancel()
    return BenchResult(name=f"{scenario} × {count}", value=max(durations) * 1000, unit="ms")


@contextmanager
def _time_callbacks() -> Iterator[list[float]]:
    """Record the thread's CPU seconds in each event loop callback."""
    durations: list[float] = []
    run = asyncio.Handle._run

    def run_and_record(handle: asyncio.Handle) -> None:
        started_at = time.thread_time()
        run(handle)
        durations.append(time.thread_time() - started_at)

    with patch.object(asyncio.Handle, "_run", run_and_record):
        yield durations
