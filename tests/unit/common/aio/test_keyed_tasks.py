"""Tests the table that runs at most one task per key."""

from __future__ import annotations

import asyncio

from common.aio.keyed_tasks import KeyedTasks


class Recorder:
    def __init__(self) -> None:
        self.started: list[str] = []
        self.canceled: list[str] = []
        self.finish = asyncio.Event()

    async def work(self, key: str) -> None:
        self.started.append(key)
        try:
            await self.finish.wait()
        except asyncio.CancelledError:
            self.canceled.append(key)
            raise


async def test_key_restarts_only_after_its_task_has_finished() -> None:
    recorder = Recorder()
    async with asyncio.TaskGroup() as group:
        tasks = KeyedTasks("work", recorder.work)
        tasks.start(group, "a")
        tasks.start(group, "a")
        await asyncio.sleep(0)
        assert recorder.started == ["a"]
        recorder.finish.set()
        await asyncio.sleep(0)
        tasks.start(group, "a")
    assert recorder.started == ["a", "a"]


async def test_set_keys_starts_new_keys_and_cancels_missing_ones() -> None:
    recorder = Recorder()
    async with asyncio.TaskGroup() as group:
        tasks = KeyedTasks("work", recorder.work)
        for keys in (["a", "b"], ["b", "c"]):
            tasks.set_keys(group, keys)
            await asyncio.sleep(0)
        recorder.finish.set()
    assert (recorder.started, recorder.canceled) == (["a", "b", "c"], ["a"])


async def test_canceled_task_does_not_evict_its_successor() -> None:
    recorder = Recorder()
    async with asyncio.TaskGroup() as group:
        tasks = KeyedTasks("work", recorder.work)
        tasks.start(group, "a")
        await asyncio.sleep(0)
        tasks.cancel("a")
        for _ in range(4):
            tasks.start(group, "a")
            await asyncio.sleep(0)
        recorder.finish.set()
    assert recorder.started == ["a", "a"]


async def test_table_lists_only_running_tasks() -> None:
    async def wait(key: str, finish: asyncio.Event) -> None:
        await finish.wait()

    tasks, finish = KeyedTasks("work", wait), asyncio.Event()
    finish.set()
    async with asyncio.TaskGroup() as group:
        tasks.start(group, "finished", finish)
        tasks.start(group, "running", asyncio.Event())
        await asyncio.sleep(0)
        assert ([*tasks], "finished" in tasks) == (["running"], False)
        tasks.cancel(*tasks)
    assert [*tasks] == []
