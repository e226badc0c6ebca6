"""Tests merging the logs of a service's tasks."""

import asyncio
import random
from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing, asynccontextmanager
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from typing import cast

import pytest

from common.model import Task, TaskState, TaskStatus, Version
from common.protocol.wire import LogChunk, LogRequest
from manager.api.logs import merged_logs
from manager.api.logs.log_format import TaskLogFormat
from manager.api.logs.log_merge import BATCH_LINES
from manager.api.logs.merged_logs import MergedTaskLogs
from manager.context import Context
from manager.store.base import PutObject
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import open_store
from tests.unit.cli.fake import frame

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
        lines = MergedTaskLogs(context, LogRequest(id="1", task_id=""), TaskLogFormat(), None).chunks(tasks)
        assert [int(line) async for chunk in lines for line in chunk.split()] == [*range(1, 400)]


async def _endless_log(task: Task, options: LogRequest) -> AsyncGenerator[LogChunk, None]:
    while True:
        yield LogChunk(id=options.id, lines=[(BASE_TIME, 1, b"said\n")])


async def test_reader_can_close_while_lines_are_in_flight() -> None:
    async with open_store(InMemoryConsensusLog()) as store:
        context = cast("Context", SimpleNamespace(store=store, dispatcher=SimpleNamespace(logs=_endless_log)))
        lines = MergedTaskLogs(
            context, LogRequest(id="1", task_id="", follow=True), TaskLogFormat(), lambda _: True
        ).chunks([Task(id="t1", service_id="s1")])
        assert (await anext(lines)).startswith(b"said\n")
        await lines.aclose()


async def _numbered_log(task: Task, options: LogRequest) -> AsyncGenerator[LogChunk, None]:
    numbers = range(30) if options.tail < 0 else range(30 - options.tail, 30)
    yield LogChunk(id=options.id, lines=[(BASE_TIME, 1, b"%d " % number) for number in numbers])


async def test_tail_does_not_apply_to_a_task_that_starts_later() -> None:
    async with open_store(InMemoryConsensusLog()) as store:
        context = cast("Context", SimpleNamespace(store=store, dispatcher=SimpleNamespace(logs=_numbered_log)))
        request = LogRequest(id="1", task_id="", follow=True, tail=1)
        lines = MergedTaskLogs(context, request, TaskLogFormat(), lambda _: True).chunks(
            [Task(id="old", service_id="s1")]
        )
        assert await anext(lines) == b"29 "

        running = TaskStatus(state=TaskState.RUNNING)
        await store.commit([PutObject(Task(id="new", service_id="s1", node_id="n1", status=running))])
        assert (await anext(lines)).startswith(b"0 1 ")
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
        merged = MergedTaskLogs(context, LogRequest(id="1", task_id="", tail=tail), TaskLogFormat(), None)
        assert (
            Counter("".join([chunk.decode() async for chunk in merged.chunks(tasks, tails_replicas=True)])) == expected
        )


@asynccontextmanager
async def _merge(
    read_log: Callable[[Task, LogRequest], AsyncGenerator[LogChunk, None]], task_count: int
) -> AsyncIterator[AsyncGenerator[bytes, None]]:
    async with open_store(InMemoryConsensusLog()) as store:
        context = cast("Context", SimpleNamespace(store=store, dispatcher=SimpleNamespace(logs=read_log)))
        merged = MergedTaskLogs(context, LogRequest(id="1", task_id=""), TaskLogFormat(), None)
        async with aclosing(merged.chunks([Task(id=str(number)) for number in range(task_count)])) as chunks:
            yield chunks


def _chunk(*seconds: int) -> LogChunk:
    return LogChunk(id="", lines=[(BASE_TIME + timedelta(seconds=second), 1, b"%d\n" % second) for second in seconds])


@pytest.fixture
def no_idle_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(merged_logs, "IDLE_LOG_TIMEOUT", 1e6)


@pytest.mark.usefixtures("no_idle_timeout")
@pytest.mark.parametrize("task_count", [1, 3, 200])
async def test_chunks_of_any_size_are_merged_in_order(task_count: int) -> None:
    rng = random.Random(task_count)
    logs = [sorted(rng.choices(range(5000), k=rng.randrange(20_000 // task_count))) for _ in range(task_count)]

    async def read_log(task: Task, options: LogRequest) -> AsyncGenerator[LogChunk, None]:
        rest = logs[int(task.id)]
        while rest:
            size = rng.choice([1, 7, 300, 5000])
            for _ in range(rng.randrange(5)):
                await asyncio.sleep(0)
            yield _chunk(*rest[:size])
            rest = rest[size:]

    async with _merge(read_log, task_count) as chunks:
        merged = [int(line) async for chunk in chunks for line in chunk.split()]
    assert merged == sorted(second for log in logs for second in log)


async def test_lines_keep_their_order_if_the_clock_was_set_back() -> None:
    async def read_log(task: Task, options: LogRequest) -> AsyncGenerator[LogChunk, None]:
        yield _chunk(7, 8, 1, 2)
        yield _chunk(0)

    async with _merge(read_log, 1) as chunks:
        assert b"".join([chunk async for chunk in chunks]).split() == [b"7", b"8", b"1", b"2", b"0"]


@pytest.mark.parametrize(("reports_end_of_backlog", "idle_timeout"), [(True, 1e6), (False, 0.01)])
async def test_idle_logs_do_not_hold_back_the_others(
    monkeypatch: pytest.MonkeyPatch, reports_end_of_backlog: bool, idle_timeout: float
) -> None:
    """Workers of 0.8.0 do not report the end of a backlog."""
    monkeypatch.setattr(merged_logs, "IDLE_LOG_TIMEOUT", idle_timeout)

    async def read_log(task: Task, options: LogRequest) -> AsyncGenerator[LogChunk, None]:
        yield _chunk(int(task.id))
        if reports_end_of_backlog:
            yield _chunk()
        await asyncio.Event().wait()

    async with _merge(read_log, 5) as chunks, asyncio.timeout(60):
        output = b""
        while len(output.split()) < 5:
            output += await anext(chunks)
    assert output == b"0\n1\n2\n3\n4\n"


async def test_stalled_client_stops_the_reading_and_closing_it_closes_every_log() -> None:
    chunks_read = 0
    closed = []

    async def read_log(task: Task, options: LogRequest) -> AsyncGenerator[LogChunk, None]:
        nonlocal chunks_read
        try:
            while True:
                chunks_read += 1
                yield _chunk(*[chunks_read] * 100)
        finally:
            closed.append(task.id)

    async with _merge(read_log, 4) as chunks:
        delivered = len((await anext(chunks)).split())
        for _ in range(1000):
            await asyncio.sleep(0)
        assert chunks_read * 100 - delivered < 2 * BATCH_LINES
    assert sorted(closed) == ["0", "1", "2", "3"]


async def test_stalled_client_buffers_few_long_lines() -> None:
    line = b"x" * 100_000
    lines_read = 0

    async def read_log(task: Task, options: LogRequest) -> AsyncGenerator[LogChunk, None]:
        nonlocal lines_read
        for _ in range(200):
            lines_read += 1
            yield LogChunk(id="", lines=[(BASE_TIME, 1, line)])

    async with _merge(read_log, 1) as chunks:
        delivered = len(await anext(chunks))
        for _ in range(1000):
            await asyncio.sleep(0)
        assert lines_read * len(line) < 3 << 20

        delivered += sum([len(chunk) async for chunk in chunks])
    assert delivered == 200 * len(line)


def test_lines_are_encoded_with_fixed_width_timestamps_and_details() -> None:
    lines = [(BASE_TIME, 1, b"a b\n"), (BASE_TIME + timedelta(microseconds=1200), 2, b"c \xff")]
    assert TaskLogFormat(multiplexed=True, timestamps=True, details=True).encode(lines, b"id=1") == [
        frame(1, b"2026-01-01T00:00:00.000000000Z id=1 a b\n"),
        frame(2, b"2026-01-01T00:00:00.001200000Z id=1 c \xff"),
    ]
    assert TaskLogFormat().encode(lines, b"id=1") == [b"a b\n", b"c \xff"]


def test_archived_lines_keep_their_details_only_on_request() -> None:
    lines = [(BASE_TIME, 1, b"id=1 a b\n")]
    assert TaskLogFormat(details=True).encode(lines, None) == [b"id=1 a b\n"]
    assert TaskLogFormat().encode(lines, None) == [b"a b\n"]
