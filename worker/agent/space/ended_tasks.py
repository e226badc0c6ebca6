"""Frees the disk space of ended tasks under disk pressure. It never deletes a volume.

Only a task that a manager has shut down counts, so its exit has been reported. The rules for its container are:

1. It is removed if a newer container of its slot ran later, because restarts continue from that one. Its log is archived.
2. Otherwise the container stays, because its successor looks up the slot's volumes and hostname in it. Its files are deleted if the
   task was updated, repinned or rebalanced, or if the slot's next task has another spec and thus will not inherit them.
3. Otherwise it stays as it is: the service is stopped, held or about to restart, or the container holds a job's result.
   An evicted task counts as stopped, because its successor may be waiting for this node, as during a drain.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from enum import Enum, auto

import structlog

from common.errors import Conflict, NotFound
from common.model import Task, TaskState
from common.model.stop_reason import StopReason
from common.protocol.wire import Assignments
from worker.agent.volumes.anonymous_volumes import last_run_key
from worker.agent.volumes.slot_volume_retention import SlotVolumeRetention
from worker.engine.container.container import TASK_LABEL, Container
from worker.engine.containers import ContainerManager
from worker.images.store import LocalImageStore

SUCCESSOR_WAIT = timedelta(seconds=10)  # for the assignment of a successor that inherits the files
_REPLACEMENT_REASONS = (StopReason.UPDATE, StopReason.ROLLBACK, StopReason.REPINNED, StopReason.REBALANCED)

log = structlog.get_logger()


class Cleanup(Enum):
    REMOVE_CONTAINER = auto()
    DELETE_FILES = auto()


def plan_cleanups(
    containers: Iterable[Container], tasks: Mapping[str, Task], now: datetime
) -> Iterator[tuple[Container, Cleanup]]:
    """Apply the module's rules to a node's containers and assigned tasks."""
    by_task = {container.labels[TASK_LABEL]: container for container in containers if TASK_LABEL in container.labels}
    slots: dict[tuple[str, int], list[Task]] = defaultdict(list)
    for task in tasks.values():
        slots[task.service_id, task.slot].append(task)

    for slot in slots.values():
        members = [(task, by_task[task.id]) for task in slot if task.id in by_task]
        for task, container in members:
            if not _is_shut_down(task) or not _has_ended(container):
                continue
            if container.state.started_at and any(_supersedes(other, container) for _, other in members):
                yield container, Cleanup.REMOVE_CONTAINER
            elif _are_files_obsolete(task, container, slot, now):
                yield container, Cleanup.DELETE_FILES


def _supersedes(other: Container, container: Container) -> bool:
    """An older container can run later too, if it finishes its work next to its replacement."""
    return other.record.created > container.record.created and last_run_key(other) > last_run_key(container)


def _is_shut_down(task: Task) -> bool:
    return task.desired_state.order >= TaskState.SHUTDOWN.order


def _has_ended(container: Container) -> bool:
    """A container that was only prepared counts, because it may have inherited files."""
    is_busy = container.active or container.is_alive or container.removing or container.lock.locked()
    return container.state.status in ("created", "exited") and not is_busy


def _are_files_obsolete(task: Task, container: Container, slot: Sequence[Task], now: datetime) -> bool:
    if successors := [other for other in slot if not _is_shut_down(other)]:
        return all(other.spec != task.spec for other in successors)
    ended_at = container.state.finished_at or container.record.created
    return task.stop_reason in _REPLACEMENT_REASONS and now - ended_at >= SUCCESSOR_WAIT


class EndedTaskCleaner:
    def __init__(self, containers: ContainerManager, images: LocalImageStore, retention: SlotVolumeRetention) -> None:
        self._containers = containers
        self._images = images
        self._retention = retention
        self._tasks: Mapping[str, Task] = {}

    def set_desired(self, assignments: Assignments, *, confirmed: bool) -> None:
        self._tasks = assignments.tasks if confirmed else {}

    async def reclaim_space(self, _free_bytes: int = 0) -> None:
        for container, cleanup in [*plan_cleanups(self._containers.list(), self._tasks, datetime.now(UTC))]:
            with suppress(NotFound, Conflict):  # it is already being removed
                if cleanup is Cleanup.REMOVE_CONTAINER:
                    await self._retention.record_use(container)  # the volumes' labels must outlive the container
                    await self._containers.remove(container.id)
                    log.info("removed the container of an ended task to free disk space", container=container.name)
                else:
                    await self._images.components.roots.clear_writable_layer(container.id)
