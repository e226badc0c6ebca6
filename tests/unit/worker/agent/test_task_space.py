"""Tests when a replacement waits for the space of the task that fills the disk, and which failures are blamed on that task."""

import errno
from unittest.mock import AsyncMock, Mock

import pytest

from common.errors import InvalidArgument, NotFound
from common.model import Task, TaskSpec, TaskState
from common.protocol.wire import Assignments
from worker.agent.base import PredecessorFillsDisk
from worker.agent.space.task_space import TaskSpaceProvider
from worker.host.gather import gather_all


@pytest.mark.parametrize(
    ("error", "expected"),
    [(InvalidArgument("invalid volume option"), InvalidArgument), (OSError(errno.ENOSPC, ""), PredecessorFillsDisk)],
)
async def test_error_of_a_concurrent_step_keeps_its_cause(error: Exception, expected: type[Exception]) -> None:
    old = Task(id="old", service_id="web", slot=1, desired_state=TaskState.RUNNING)
    new = Task(id="new", service_id="web", slot=1, desired_state=TaskState.READY)
    space = TaskSpaceProvider(Mock(is_full=True), Mock(largest=Mock(task_id=old.id)), Mock(), Mock(), Mock())
    space.set_desired(Assignments(tasks={old.id: old, new.id: new}), confirmed=True)

    async def fail() -> None:
        raise error

    with pytest.raises(expected), space.blame_predecessor(new):
        await gather_all([fail()])


@pytest.mark.parametrize(("spec", "waits"), [(TaskSpec(force_update=1), 1), (TaskSpec(), 0)], ids=["update", "restart"])
async def test_only_an_update_waits_until_deleted_files_release_their_space(spec: TaskSpec, waits: int) -> None:
    old = Task(id="old", service_id="web", slot=1, spec=TaskSpec(), desired_state=TaskState.SHUTDOWN)
    new = Task(id="new", service_id="web", slot=1, spec=spec, desired_state=TaskState.READY)
    monitor = Mock(is_full=True, wait_for_relief=AsyncMock())
    containers = Mock(get=Mock(side_effect=NotFound("no such container")))
    space = TaskSpaceProvider(monitor, Mock(largest=Mock(task_id=old.id)), AsyncMock(), Mock(), containers)
    space.set_desired(Assignments(tasks={old.id: old, new.id: new}), confirmed=True)

    await space.make_space(new.id)

    assert monitor.wait_for_relief.await_count == waits
