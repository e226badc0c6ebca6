"""Tests that concurrent callers share a run, but never one that started before their call."""

import asyncio

from common.aio.singleflight import Singleflight


async def test_callers_during_a_run_share_the_next_run() -> None:
    may_end = asyncio.Event()
    begun = 0

    async def work() -> None:
        nonlocal begun
        begun += 1
        await may_end.wait()

    rounds = Singleflight(work)
    async with asyncio.TaskGroup() as group:
        first = group.create_task(rounds.join())
        await asyncio.sleep(0)
        late = [group.create_task(rounds.join()) for _ in range(5)]
        await asyncio.sleep(0)
        assert (begun, first.done()) == (1, False)
        may_end.set()
    assert (begun, all(task.done() for task in late)) == (2, True)


async def test_waiter_starts_new_run_after_current_run_is_canceled() -> None:
    begun = 0
    stuck = asyncio.Event()

    async def work() -> None:
        nonlocal begun
        begun += 1
        if begun == 1:
            await stuck.wait()

    rounds = Singleflight(work)
    first = asyncio.create_task(rounds.join())
    await asyncio.sleep(0)
    second = asyncio.create_task(rounds.join())
    await asyncio.sleep(0)
    first.cancel()
    await second
    assert begun == 2
