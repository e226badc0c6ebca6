"""Tests how the verdict reports restarts and slow crash loops."""

from datetime import timedelta
from typing import Any

import pytest
from msgspec.structs import replace

from common.model import Task, TaskState, TaskStatus
from common.reasons import Reason
from manager.api.status.status import PATH
from manager.api.status.summaries import summarize_service
from manager.state.services.health import HEALTHY
from manager.store.base import DeleteObject, PutObject
from tests.harness.api_requests import STACKS, deploy_request, project
from tests.unit.manager.api.api import Api
from tests.unit.manager.api.status.test_status import assert_verdict, deploy, only_service

CAUSE = "task: non-zero exit (1): no database"
HOUR = 3600


async def deploy_with_history(
    manager: Api, uptimes: list[int], current_uptime: int, state: TaskState = TaskState.FAILED
) -> None:
    """Deploy a service whose tasks exited after these numbers of seconds, before the current one started."""
    await deploy(manager)
    (template,) = manager.store.view().all(Task)
    await manager.store.commit([DeleteObject(template)])

    async def add_task(number: int, desired: TaskState, status: TaskStatus) -> None:
        task = Task(
            id=f"t{number}",
            service_id=template.service_id,
            slot=1,
            node_id=template.node_id,
            spec_version=template.spec_version,
        )
        task = replace(task, desired_state=desired, status=status, consecutive_restarts=min(number, 1))
        await manager.store.commit([PutObject(task)])

    start = manager.store.view().now - timedelta(seconds=sum(uptimes) + current_uptime)
    for number, uptime in enumerate(uptimes):
        end = start + timedelta(seconds=uptime)
        await add_task(number, TaskState.SHUTDOWN, TaskStatus(state=state, up_since=start, timestamp=end, err=CAUSE))
        start = end
    await add_task(
        len(uptimes), TaskState.RUNNING, TaskStatus(state=TaskState.RUNNING, up_since=start, timestamp=start)
    )


async def test_interruption_is_reported_without_affecting_the_verdict(manager: Api) -> None:
    await deploy_with_history(manager, [HOUR], HOUR, TaskState.SHUTDOWN)
    assert (await manager.get(PATH, stack="shop"))["Services"][0]["LastInterruption"] is None

    await manager.store.commit([PutObject(replace(manager.store.view().get(Task, "t0"), stop_reason="node_down"))])
    status = await manager.get(PATH, stack="shop")
    assert (status["Level"], status["Problems"]) == ("ok", [])
    assert status["Services"][0]["LastInterruption"]["Text"] == "the node was down"


async def fetch_restarts(manager: Api) -> Any:
    return (await manager.get(PATH, stack="shop"))["Services"][0]["Restarts"]


@pytest.mark.parametrize("uptimes", [[60, 60, 60], [HOUR, 60, 1, 300]])
async def test_slow_crash_loop_fails_the_verdict_but_not_the_health(manager: Api, uptimes: list[int]) -> None:
    await deploy_with_history(manager, uptimes, 15)
    await assert_verdict(manager, "error", f"keeps crashing: {CAUSE}")
    summary = summarize_service(manager.store.view(), only_service(manager))
    assert summary.health.state == HEALTHY
    assert summary.restarts is not None
    assert summary.restarts.crash_loop


@pytest.mark.parametrize(
    ("uptimes", "current_uptime"),
    [
        pytest.param([HOUR], 8 * HOUR, id="last night"),
        pytest.param([20, 20], 15, id="two failures"),
        pytest.param([1, 9, 9, 9], 11, id="quick startup retries"),
        pytest.param([20, 20, 20], 41, id="slow startup retries"),
        pytest.param([300, 1, 1], 11, id="restart of the database"),
        pytest.param([HOUR, HOUR, HOUR], 15, id="rare failures"),
    ],
)
async def test_recovered_service_works_and_shows_its_restarts(
    manager: Api, uptimes: list[int], current_uptime: int
) -> None:
    await deploy_with_history(manager, uptimes, current_uptime)
    assert (await manager.get(PATH, stack="shop"))["Level"] == "ok"
    restarts = await fetch_restarts(manager)
    assert (restarts["Count"], restarts["Truncated"], restarts["LastError"]) == (len(uptimes), False, CAUSE)


async def test_count_is_a_lower_bound_once_tasks_are_pruned(manager: Api) -> None:
    await deploy_with_history(manager, [20, 20], 60)
    oldest = min(manager.store.view().all(Task), key=lambda task: task.id)
    await manager.store.commit([DeleteObject(oldest)])
    restarts = await fetch_restarts(manager)
    assert (restarts["Count"], restarts["Truncated"]) == (1, True)


@pytest.mark.parametrize(("current_uptime", "state"), [(25 * HOUR, TaskState.FAILED), (15, TaskState.COMPLETE)])
async def test_old_failures_and_successful_exits_are_omitted(
    manager: Api, current_uptime: int, state: TaskState
) -> None:
    await deploy_with_history(manager, [60, 60, 60], current_uptime, state)
    assert await fetch_restarts(manager) is None


async def test_crashes_of_a_replaced_version_are_omitted(manager: Api) -> None:
    await deploy_with_history(manager, [60, 60, 60], 15)
    await manager.post(f"{STACKS}/shop", deploy_request(project(web={"command": ["fixed"]})))
    assert await fetch_restarts(manager) is None


@pytest.mark.parametrize("reason", [Reason.NODE_FAILED, Reason.CONTAINER_LOST])
async def test_node_failures_are_restarts_but_not_a_crash_loop(manager: Api, reason: Reason) -> None:
    await deploy_with_history(manager, [60, 60, 60], 15)
    failed = [task for task in manager.store.view().all(Task) if task.status.state is TaskState.FAILED]
    await manager.store.commit([PutObject(replace(task, status=task.status.with_reason(reason))) for task in failed])

    restarts = await fetch_restarts(manager)
    assert restarts["Count"] == 3
    assert not restarts["CrashLoop"]
