"""Makes space for a new task on a node that is short of it, so that a deploy can replace what fills the disk."""

from __future__ import annotations

import asyncio
import errno
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass

import structlog

from common.aio.supervise import describe_failure
from common.errors import NoSpace, NotFound, ShoalError, leaf_exceptions
from common.model import Task, TaskState
from common.protocol.wire import Assignments
from worker.agent.base import PredecessorFillsDisk
from worker.agent.space.ended_tasks import EndedTaskCleaner
from worker.disk.consumers import LargestConsumerReporter
from worker.disk.deploy_reserve import DeployReserve
from worker.disk.pressure import DiskPressureMonitor
from worker.engine.container.container import TASK_LABEL
from worker.engine.containers import ContainerManager

SPACE_RELEASE_TIMEOUT = 10.0  # seconds

log = structlog.get_logger()


@dataclass(eq=False)
class TaskSpaceProvider:
    """Does nothing on a healthy node."""

    monitor: DiskPressureMonitor
    consumers: LargestConsumerReporter
    ended_tasks: EndedTaskCleaner
    reserve: DeployReserve
    containers: ContainerManager

    def __post_init__(self) -> None:
        self._assignments = Assignments()

    def set_desired(self, assignments: Assignments, *, confirmed: bool) -> None:
        self._assignments = assignments

    async def make_space(self, task_id: str) -> None:
        """Free what ended tasks hold, before the task's image is pulled or its container starts."""
        task = self._assignments.tasks.get(task_id)
        if task is None or not self.monitor.can_reclaim:
            return
        stopped = await self._wait_for_largest_predecessor(task)
        try:
            await self.ended_tasks.reclaim_space()
        except (ShoalError, OSError) as error:
            log.warning("failed to free disk space", error=describe_failure(error))
            return

        # Deleted files keep their blocks until the kernel has dropped the last reference to the container's lazily unmounted root.
        if stopped is not None and stopped.spec != task.spec:
            with suppress(TimeoutError):
                async with asyncio.timeout(SPACE_RELEASE_TIMEOUT):
                    await self.monitor.wait_for_relief()

    async def use_reserve(self, task_id: str) -> None:
        """Release a part of the reserve if the disk is full. Restarts get none, because a crash loop would use it up."""
        task = self._assignments.tasks.get(task_id)
        if task is not None and self.monitor.is_short and not self._is_restart(task):
            await asyncio.to_thread(self.reserve.release_part_if_full)

    @contextmanager
    def blame_predecessor(self, task: Task) -> Iterator[None]:
        """Raise PredecessorFillsDisk if the block fails for lack of the space that the slot's running task has taken."""
        try:
            yield
        except Exception as error:
            largest = self.consumers.largest
            running = {other.id for other in self._list_predecessors(task) if other.desired_state is TaskState.RUNNING}
            if largest and largest.task_id in running and self.monitor.is_full and _is_lack_of_space(error):
                raise PredecessorFillsDisk(f"no space left on device: {largest.name} must stop first") from error
            raise

    async def _wait_for_largest_predecessor(self, task: Task) -> Task | None:
        """Wait for the task that fills the disk and return it, if the updater is stopping it to make space for `task`."""
        largest = self.consumers.largest
        predecessors = self._list_predecessors(task)
        stopping = {other.id for other in predecessors if other.desired_state.order >= TaskState.SHUTDOWN.order}
        if largest is None or largest.task_id not in stopping or not self.monitor.is_full:
            return None

        predecessor = self._assignments.tasks[largest.task_id]
        with suppress(NotFound):
            container = self.containers.get(largest.name)
            if container.labels.get(TASK_LABEL) == largest.task_id:
                await self.containers.wait(container.id)
                async with container.lock:
                    pass  # let the cleanup of its run finish
        return predecessor

    def _is_restart(self, task: Task) -> bool:
        previous = max(self._list_predecessors(task), key=lambda other: other.created_at, default=None)
        return previous is not None and previous.spec == task.spec

    def _list_predecessors(self, task: Task) -> list[Task]:
        others = (other for other in self._assignments.tasks.values() if other.id != task.id)
        return [other for other in others if (other.service_id, other.slot) == (task.service_id, task.slot)]


def _is_lack_of_space(error: BaseException) -> bool:
    """A failed pull is reported as a missing image, so the errors that led to this one count too."""
    pending = [error]
    seen: set[int] = set()  # an error that was raised out of its group has that group as its context
    while pending:
        for leaf in leaf_exceptions(pending.pop()):
            if isinstance(leaf, NoSpace) or (isinstance(leaf, OSError) and leaf.errno == errno.ENOSPC):
                return True
            if leaf.__context__ and id(leaf) not in seen:
                seen.add(id(leaf))
                pending.append(leaf.__context__)
    return False
