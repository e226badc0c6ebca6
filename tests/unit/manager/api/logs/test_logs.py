"""Tests merging the logs of a service's tasks."""

import asyncio
from collections.abc import AsyncGenerator
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from typing import cast

from common.model import Task, TaskState, TaskStatus
from common.protocol.wire import LogChunk, LogRequest
from manager.api.logs.merged_logs import MergedTaskLogs
from manager.context import Context
from manager.store.base import PutObject
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import open_store

BASE_TIME = datetime(2026, 1, 1, tzinfo=UTC)


async def _interleaved_log(task: Task, options: LogRequest) -> AsyncGenerator[LogChunk, None]:
    """Yield alternating timestamps for tasks 1 and 2. Task 2 is slower."""
    for second in range(int(task.id), 400, 2):
        if task.id == "2":
            await asyncio.sleep(0)
        yield LogChunk(id=options.id, lines=[(BASE_TIME + timedelta(seconds=second), 1, b"%d\n" % second)])


async def test_lines_of_several_tasks_are_merged_by_timestamp() -> None:
    async with open_store(InMemoryConsensusLog()) as store:
        context = cast("Context", SimpleNamespace(store=store, dispatcher=SimpleNamespace(logs=_interleaved_log)))
        tasks = [Task(id=id, service_id="s1") for id in "12"]
        lines = MergedTaskLogs(context, LogRequest(id="1", task_id=""), None).lines(tasks)
        assert [int(line[3]) async for line in lines] == [*range(1, 400)]


async def _endless_log(task: Task, options: LogRequest) -> AsyncGenerator[LogChunk, None]:
    while True:
        yield LogChunk(id=options.id, lines=[(BASE_TIME, 1, b"said\n")])


async def test_reader_can_close_while_lines_are_in_flight() -> None:
    async with open_store(InMemoryConsensusLog()) as store:
        context = cast("Context", SimpleNamespace(store=store, dispatcher=SimpleNamespace(logs=_endless_log)))
        lines = MergedTaskLogs(context, LogRequest(id="1", task_id="", follow=True), lambda _: True).lines(
            [Task(id="t1", service_id="s1")]
        )
        assert (await anext(lines))[3] == b"said\n"
        await lines.aclose()


async def _numbered_log(task: Task, options: LogRequest) -> AsyncGenerator[LogChunk, None]:
    numbers = range(30) if options.tail < 0 else range(30 - options.tail, 30)
    yield LogChunk(id=options.id, lines=[(BASE_TIME, 1, b"%d" % number) for number in numbers])


async def test_tail_does_not_apply_to_a_task_that_starts_later() -> None:
    async with open_store(InMemoryConsensusLog()) as store:
        context = cast("Context", SimpleNamespace(store=store, dispatcher=SimpleNamespace(logs=_numbered_log)))
        request = LogRequest(id="1", task_id="", follow=True, tail=1)
        lines = MergedTaskLogs(context, request, lambda _: True).lines([Task(id="old", service_id="s1")])
        assert (await anext(lines)).data == b"29"

        running = TaskStatus(state=TaskState.RUNNING)
        await store.commit([PutObject(Task(id="new", service_id="s1", node_id="n1", status=running))])
        assert (await anext(lines)).data == b"0"
        await lines.aclose()
