"""Queues the NEW tasks for the allocator: newly created tasks, and tasks to retry because a resource was freed.

This is a cache, built from a view and updated by events.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import islice

from common.model import Task, TaskState
from manager.store.base import StoreView


class TaskAllocationQueue:
    """Holds the tasks that await an allocation attempt, initially all NEW tasks."""

    def __init__(self) -> None:
        self._tasks: dict[str, None] = {}
        self._services: dict[str, None] = {}  # IDs of services whose tasks are to be requeued
        self._requeue_all = True

    def __len__(self) -> int:
        return len(self._tasks)

    def apply_change(self, before: Task | None, after: Task | None) -> None:
        if before is None and after is not None and after.status.state is TaskState.NEW:
            self._tasks[after.id] = None
        elif before is not None and before.id in self._tasks and (after is None or after.status != before.status):
            del self._tasks[before.id]

    def requeue(self, service_id: str = "") -> None:
        """Requeue the NEW tasks of one service, or of all services."""
        self._services[service_id] = None
        self._requeue_all |= not service_id

    def peek(self, view: StoreView, limit: int) -> list[Task]:
        """Return up to `limit` tasks in FIFO order, without removing them."""
        if self._requeue_all:
            self._add(view.find(Task, "state", TaskState.NEW))
        else:
            for service_id in self._services:
                self._add(view.find(Task, "service", service_id))
        self._services.clear()
        self._requeue_all = False
        return [task for id in islice(self._tasks, limit) if (task := view.get(Task, id))]

    def discard(self, task: Task) -> None:
        """Remove a task whose allocation failed and whose status already reports the error."""
        self._tasks.pop(task.id, None)

    def _add(self, tasks: Iterable[Task]) -> None:
        self._tasks.update((task.id, None) for task in tasks if task.status.state is TaskState.NEW)
