"""Tests that concurrent callers share a run, but never one that started before their call."""

import asyncio

from common.aio.singleflight import Singleflight


async def test_callers_during_a_run_share_the_next_run() -> None:
    may_finish = asyncio.Event()
    runs = 0

    async def run_once() -> None:
        nonlocal runs
        runs += 1
        await may_finish.wait()

    singleflight = Singleflight(run_once)
    async with asyncio.TaskGroup() as group:
        first = group.create_task(singleflight.wait_for_fresh_run())
        await asyncio.sleep(0)
        late = [group.create_task(singleflight.wait_for_fresh_run()) for _ in range(5)]
        await asyncio.sleep(0)
        assert (runs, first.done()) == (1, False)
        may_finish.set()
    assert (runs, all(task.done() for task in late)) == (2, True)


async def test_waiter_starts_new_run_after_current_run_is_canceled() -> None:
    runs = 0
    stuck = asyncio.Event()

    async def run_once() -> None:
        nonlocal runs
        runs += 1
        if runs == 1:
            await stuck.wait()

    singleflight = Singleflight(run_once)
    first = asyncio.create_task(singleflight.wait_for_fresh_run())
    await asyncio.sleep(0)
    second = asyncio.create_task(singleflight.wait_for_fresh_run())
    await asyncio.sleep(0)
    first.cancel()
    await second
    assert runs == 2
