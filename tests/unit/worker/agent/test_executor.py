"""Tests the executor: result events, retries of stop and remove, and the limit on concurrent starts."""

import asyncio
import os
from functools import partial

import pytest
from msgspec.structs import replace
from structlog.contextvars import get_contextvars

from common.compose.names import COMPOSE_MODE_LABEL
from common.errors import NotFound, Unavailable
from common.protocol.wire import Assignments
from tests.harness.tasks import FakeHost, task
from tests.harness.wait import eventually
from worker.agent.base import ContainerPhase, ObservedContainer
from worker.agent.metrics import SessionMetrics
from worker.agent.tasks import executor
from worker.agent.tasks.actions import TaskAction, TaskActionKind, TaskActionResult
from worker.agent.tasks.executor import STARTS_PER_CPU, TaskActionExecutor


async def execute_actions(host: FakeHost, *actions: TaskAction) -> list[TaskActionResult]:
    results: list[TaskActionResult] = []
    async with asyncio.TaskGroup() as group:
        runner = TaskActionExecutor(host, group, Assignments, results.append, drain_immediately)
        for action in actions:
            runner.submit(action)
    return results


async def drain_immediately() -> None:
    """Finish draining immediately."""


def prepare(id: str) -> TaskAction:
    return TaskAction(TaskActionKind.PREPARE, id, task(id))


async def test_results_come_back_as_events() -> None:
    host = FakeHost()
    [prepared] = await execute_actions(host, prepare("t1"))
    assert prepared.observed is not None
    assert (prepared.observed.phase, prepared.error) == (ContainerPhase.CREATED, "")
    [started] = await execute_actions(host, TaskAction(TaskActionKind.START, "t1"))
    assert started.observed == host.containers["t1"]
    [removed] = await execute_actions(host, TaskAction(TaskActionKind.REMOVE, "t1"))
    assert (removed.observed, removed.error, host.containers) == (None, "", {})


async def test_failed_prepare_reports_its_error_and_is_not_retried() -> None:
    host = FakeHost()
    host.broken["t1"] = NotFound("No such image: x")
    [result] = await execute_actions(host, prepare("t1"))
    assert result.error == "No such image: x"
    assert host.calls == [("prepare", "t1")]


@pytest.mark.parametrize("kind", [TaskActionKind.STOP, TaskActionKind.REMOVE])
async def test_stopping_and_removing_are_tried_until_they_succeed(
    kind: TaskActionKind, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(executor, "RETRY_BACKOFF", (0.001, 0.001))
    host = FakeHost()
    await execute_actions(host, prepare("t1"))
    host.broken["t1"] = Unavailable("device or resource busy")
    [result] = await execute_actions(host, TaskAction(kind, "t1"))
    assert result.error == ""
    assert host.calls.count((kind.value, "t1")) == 2


async def test_concurrent_starts_are_limited() -> None:
    host = FakeHost()
    results = await execute_actions(host, *(prepare(f"t{number}") for number in range(100)))
    assert len(results) == 100
    assert host.max_concurrency == STARTS_PER_CPU * (os.cpu_count() or 1)


async def test_task_is_stopped_only_after_draining() -> None:
    host, results, drained = FakeHost(), list[TaskActionResult](), asyncio.Event()
    await execute_actions(host, prepare("t1"), prepare("t2"))
    async with asyncio.TaskGroup() as group:
        runner = TaskActionExecutor(host, group, Assignments, results.append, partial(_wait, drained))
        runner.submit(TaskAction(TaskActionKind.STOP, "t1"))
        runner.submit(TaskAction(TaskActionKind.START, "t2"))
        await eventually(lambda: ("start", "t2") in host.calls)
        assert ("stop", "t1") not in host.calls
        drained.set()
    assert ("stop", "t1") in host.calls


async def _wait(event: asyncio.Event) -> None:
    await event.wait()


async def test_actions_bind_task_and_service_to_the_log_context() -> None:
    class ContextRecordingHost(FakeHost):
        async def start(self, task_id: str) -> ObservedContainer:
            contexts.append(get_contextvars())
            return await super().start(task_id)

    contexts: list[dict[str, object]] = []
    host, results = ContextRecordingHost(), []
    metrics = SessionMetrics()
    assigned = Assignments(tasks={"t1": task("t1")})
    async with asyncio.TaskGroup() as group:
        runner = TaskActionExecutor(host, group, lambda: assigned, results.append, drain_immediately, metrics)
        runner.submit(TaskAction(TaskActionKind.START, "t1"))
        runner.submit(prepare("t2"))
    assert [{key: context[key] for key in ("task", "service")} for context in contexts] == [
        {"task": "t1", "service": task("t1").service_id}
    ]
    assert "task" not in get_contextvars()
    assert sum(metrics.actions.values()) == 2
    assert metrics.durations[TaskActionKind.PREPARE].count == 1


@pytest.mark.parametrize(
    ("mode", "starts_first", "waits"),
    [("true", False, True), ("development", False, False), ("development", True, True)],
)
async def test_development_task_waits_for_clients_only_with_start_first(
    mode: str, starts_first: bool, waits: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    delays: list[float] = []

    async def record_delay(seconds: float) -> None:
        delays.append(seconds)

    monkeypatch.setattr(asyncio, "sleep", record_delay)
    labels = {COMPOSE_MODE_LABEL: mode}
    stopping = replace(task("t1"), service_annotations=labels, backend_ports=(80,), drains_connections=starts_first)
    assigned = Assignments(tasks={"t1": stopping})
    async with asyncio.TaskGroup() as group:
        runner = TaskActionExecutor(FakeHost(), group, lambda: assigned, lambda _: None, drain_immediately)
        await runner.wait_for_requests("t1", ())
    assert bool(delays) == waits
