"""A change after an idle period is sent immediately, and the changes of a burst are sent together."""

import asyncio
from functools import partial
from itertools import pairwise

import pytest

from manager.dispatcher.debounce import (
    FLUSHES_PER_LOOP_ITERATION,
    MAX_ROUND_INTERVAL,
    MAX_SERIES_WAIT,
    MIN_ROUND_INTERVAL,
    SERIES_GAP,
    TARGET_MESSAGE_RATE,
    AssignmentDebouncer,
    debounce_interval,
)
from tests.harness import virtual_time


def test_delay_grows_with_message_count() -> None:
    assert debounce_interval(1) == MIN_ROUND_INTERVAL
    assert debounce_interval(TARGET_MESSAGE_RATE // 2) == 0.5
    assert debounce_interval(TARGET_MESSAGE_RATE * 100) == MAX_ROUND_INTERVAL


async def test_duplicate_requests_coalesce_and_late_ones_run_in_the_next_round() -> None:
    debouncer, calls = AssignmentDebouncer(), list[str]()
    second = asyncio.Event()

    def one() -> None:
        calls.append("one")
        debouncer.schedule(two)

    def two() -> None:
        calls.append("two")
        second.set()

    running = asyncio.create_task(debouncer.run())
    debouncer.schedule(one)
    debouncer.schedule(one)
    await asyncio.sleep(0)
    await asyncio.sleep(0)
    assert calls == ["one"]
    async with asyncio.timeout(5):
        await second.wait()
    assert calls == ["one", "two"]
    running.cancel()


@pytest.mark.parametrize(("changes", "rounds"), [(1, 1), (20, 1), (int(1.5 * MAX_SERIES_WAIT / (SERIES_GAP / 2)), 2)])
def test_burst_is_flushed_at_its_end_and_periodically_if_long(changes: int, rounds: int) -> None:
    async def run_scenario(loop: virtual_time.VirtualTimeLoop) -> None:
        debouncer, flush_times = AssignmentDebouncer(), list[float]()
        running = asyncio.create_task(debouncer.run())

        def record_flush() -> None:
            flush_times.append(loop.time())

        for _ in range(changes):
            debouncer.schedule(record_flush)
            debouncer.expect_more_changes()
            last = loop.time()
            await asyncio.sleep(SERIES_GAP / 2)
        await asyncio.sleep(MAX_SERIES_WAIT)
        running.cancel()
        assert len(flush_times) == rounds
        assert flush_times[-1] - last == pytest.approx(SERIES_GAP, abs=SERIES_GAP / 4)

    virtual_time.run(run_scenario)


async def test_large_round_lets_other_tasks_run_between_flushes() -> None:
    debouncer, flushed, progress = AssignmentDebouncer(), list[int](), [0]
    sessions = range(10 * FLUSHES_PER_LOOP_ITERATION)
    for session in sessions:
        debouncer.schedule(partial(flushed.append, session))
    running = asyncio.create_task(debouncer.run())
    while len(flushed) < len(sessions):
        await asyncio.sleep(0)
        progress.append(len(flushed))
    running.cancel()
    assert flushed == [*sessions]
    assert max(after - before for before, after in pairwise(progress)) == FLUSHES_PER_LOOP_ITERATION
