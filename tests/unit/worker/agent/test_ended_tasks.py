"""Tests which containers of ended tasks give way under disk pressure."""

from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from common.model import ContainerSpec, Task, TaskSpec, TaskState
from common.model.container import ContainerConfig, HostConfig
from common.model.stop_reason import StopReason
from common.settings import DaemonSettings
from worker.agent.space.ended_tasks import Cleanup, plan_cleanups
from worker.engine.container.container import TASK_LABEL, Container
from worker.engine.container.record import ContainerRecord, ContainerState
from worker.engine.container.store import ContainerStore

NOW = datetime(2026, 1, 1, tzinfo=UTC)
RUNNING = ContainerState(status="running", started_at=NOW)
PREPARED = ContainerState()


def exited(seconds_ago: int) -> ContainerState:
    finished_at = NOW - timedelta(seconds=seconds_ago)
    return ContainerState(status="exited", started_at=finished_at, finished_at=finished_at)


class NodeTasks:
    def __init__(self) -> None:
        self._tasks: dict[str, Task] = {}
        self._containers: list[Container] = []

    def add(
        self,
        id: str,
        state: ContainerState | None,
        desired: TaskState = TaskState.SHUTDOWN,
        *,
        reason: str = "",
        image: str = "web:1",
        slot: int = 1,
    ) -> None:
        spec = TaskSpec(container_spec=ContainerSpec(image=image))
        self._tasks[id] = Task(id=id, service_id="web", slot=slot, desired_state=desired, stop_reason=reason, spec=spec)
        if state is not None:
            config = ContainerConfig(labels={TASK_LABEL: id})
            created = NOW - timedelta(hours=1) + timedelta(seconds=len(self._containers))
            record = ContainerRecord(
                id=id, name=id, created=created, image=image, image_id="", config=config, host=HostConfig()
            )
            store = ContainerStore(DaemonSettings(root=Path("/nowhere"), state=Path("/nowhere")))
            self._containers.append(Container(record, state, store))

    def plan(self) -> dict[str, Cleanup]:
        return {container.id: cleanup for container, cleanup in plan_cleanups(self._containers, self._tasks, NOW)}


def test_containers_before_the_last_one_of_each_slot_are_removed() -> None:
    node = NodeTasks()
    node.add("old", exited(60), reason=StopReason.UPDATE)
    node.add("current", RUNNING, TaskState.RUNNING)
    node.add("older", exited(90), slot=2)
    node.add("stopped", exited(80), reason=StopReason.SERVICE_STOPPED, slot=2)
    assert node.plan() == dict.fromkeys(("old", "older"), Cleanup.REMOVE_CONTAINER)


@pytest.mark.parametrize(
    "reason",
    [
        StopReason.SERVICE_STOPPED,
        StopReason.CONTAINER_STOPPED,
        StopReason.EXITED,
        StopReason.NODE_SHUTDOWN,
        StopReason.NODE_DRAINED,
        StopReason.CONSTRAINT_VIOLATED,
        StopReason.VOLUME_MOVE,
        "",
    ],
)
def test_last_container_stays_for_a_restart(reason: str) -> None:
    node = NodeTasks()
    node.add("last", exited(60), reason=reason)
    assert node.plan() == {}


def test_crashed_container_stays_for_its_restart_while_its_predecessor_is_finishing() -> None:
    node = NodeTasks()
    node.add("finishing", RUNNING, reason=StopReason.UPDATE)
    node.add("crashed", exited(1), reason=StopReason.EXITED, image="web:2")
    node.add("restart", None, TaskState.READY, image="web:2")
    assert node.plan() == {}


def test_failed_release_keeps_its_log_while_its_predecessor_serves() -> None:
    node = NodeTasks()
    node.add("serving", RUNNING, TaskState.RUNNING)
    node.add("failed", exited(1), reason=StopReason.EXITED, image="web:2")
    assert node.plan() == {"failed": Cleanup.DELETE_FILES}


def test_prepared_container_keeps_the_files_that_it_inherited() -> None:
    node = NodeTasks()
    node.add("crashed", exited(60), reason=StopReason.EXITED)
    node.add("prepared", PREPARED, reason=StopReason.SERVICE_STOPPED)
    assert node.plan() == {}


@pytest.mark.parametrize("desired", [TaskState.COMPLETE, TaskState.RUNNING])
def test_finished_job_and_unreported_exit_stay(desired: TaskState) -> None:
    node = NodeTasks()
    node.add("first", exited(60), desired)
    node.add("second", RUNNING, desired)
    assert node.plan() == {}


@pytest.mark.parametrize(("image", "expected"), [("web:1", {}), ("web:2", {"last": Cleanup.DELETE_FILES})])
@pytest.mark.parametrize("reason", [StopReason.UPDATE, StopReason.SERVICE_STOPPED])
def test_files_are_deleted_unless_the_successor_inherits_them(
    image: str, expected: dict[str, Cleanup], reason: str
) -> None:
    node = NodeTasks()
    node.add("last", exited(60), reason=reason)
    node.add("next", None, TaskState.READY, image=image)
    assert node.plan() == expected


@pytest.mark.parametrize(("age", "expected"), [(1, {}), (60, {"last": Cleanup.DELETE_FILES})])
def test_files_are_deleted_if_the_successor_went_to_another_node(age: int, expected: dict[str, Cleanup]) -> None:
    node = NodeTasks()
    node.add("last", exited(age), reason=StopReason.UPDATE)
    assert node.plan() == expected
