"""Tests merging the logs of a service's tasks."""

import asyncio
from collections import Counter
from collections.abc import AsyncGenerator
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from typing import cast

import pytest

from common.model import Task, TaskState, TaskStatus, Version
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


def _task(number: int, state: TaskState, *, version: int = 1, slot: int = 1) -> Task:
    desired = TaskState.RUNNING if state is TaskState.RUNNING else TaskState.SHUTDOWN
    return Task(
        id=str(number),
        service_id="s1",
        slot=slot,
        created_at=BASE_TIME + timedelta(seconds=number),
        spec_version=Version(index=version),
        desired_state=desired,
        status=TaskStatus(state=state),
    )


@pytest.mark.parametrize(
    ("tail", "expected"),
    [(4, {"3": 4, "5": 4}), (40, {"3": 30, "2": 10, "5": 30}), (100, {"3": 30, "2": 30, "4": 30, "5": 30})],
)
async def test_replica_tail_spans_crashes_but_not_releases(tail: int, expected: dict[str, int]) -> None:
    async def read_log(task: Task, options: LogRequest) -> AsyncGenerator[LogChunk, None]:
        yield LogChunk(id=options.id, lines=[(BASE_TIME, 1, task.id.encode())] * min(options.tail, 30))

    tasks = [
        _task(1, TaskState.SHUTDOWN),
        _task(2, TaskState.FAILED, version=2),
        _task(3, TaskState.RUNNING, version=2),
        _task(5, TaskState.RUNNING, slot=2),
    ]
    if "4" in expected:
        tasks.append(_task(4, TaskState.SHUTDOWN, slot=2))  # stopped and started again
    async with open_store(InMemoryConsensusLog()) as store:
        context = cast("Context", SimpleNamespace(store=store, dispatcher=SimpleNamespace(logs=read_log)))
        merged = MergedTaskLogs(context, LogRequest(id="1", task_id="", tail=tail), None)
        assert Counter([line.data.decode() async for line in merged.lines(tasks, tails_replicas=True)]) == expected
