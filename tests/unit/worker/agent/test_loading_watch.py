"""Tests the reports about tasks that are ready but still loading."""

import asyncio
import subprocess
from datetime import timedelta

import pytest
from msgspec.structs import replace

from common.compose.names import COMPOSE_MODE_LABEL
from common.model.task import LOADING_MESSAGE
from tests.harness import virtual_time
from tests.harness.wait import until
from tests.unit.worker.agent.test_readiness import NOW, StartedTask
from worker.agent.readiness.loading_watch import LoadingWatcher
from worker.runtime.process import has_busy_thread


def start_task(health: str = "") -> StartedTask:
    started = StartedTask(health=health)
    started.assign(replace(started.task, service_annotations={COMPOSE_MODE_LABEL: "true"}))
    return started


@pytest.mark.parametrize(("busy_for", "reported_at"), [(0.8, []), (20, [1, 20]), (1000, [1, 60])])
def test_task_is_loading_until_it_is_idle_or_a_minute_has_passed(busy_for: float, reported_at: list[int]) -> None:
    reconciler = start_task().reconciler
    messages = {}

    async def scenario(_: object) -> None:
        clock = asyncio.get_running_loop().time
        start = clock()

        async def is_busy(task_id: str) -> bool:
            return clock() - start < busy_for

        def report(task_id: str, busy: bool) -> None:
            reconciler.record_activity(task_id, NOW + timedelta(seconds=clock() - start), is_busy=busy)
            for status in reconciler.take_status_changes().values():
                messages[round(clock() - start)] = status.message

        watcher = LoadingWatcher(reconciler.list_loading_tasks, is_busy, report)
        watcher.wake()
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(watcher.run(), 100)

    virtual_time.run(scenario)
    assert messages == dict(zip(reported_at, (LOADING_MESSAGE, "started"), strict=False))
    assert reconciler.list_loading_tasks() == []


def test_swarm_tasks_and_tasks_with_a_health_check_are_not_watched() -> None:
    assert StartedTask().reconciler.list_loading_tasks() == []
    assert start_task(health="healthy").reconciler.list_loading_tasks() == []


def test_only_a_process_that_computes_is_busy() -> None:
    with subprocess.Popen(["sh", "-c", "read line; while :; do :; done"], stdin=subprocess.PIPE) as process:
        try:
            until(lambda: not has_busy_thread([process.pid]), "it waits for input")
            process.stdin.close()
            until(lambda: has_busy_thread([process.pid]), "it computes")
        finally:
            process.kill()
    assert not has_busy_thread([process.pid])
