"""Which NEW tasks the allocator has to look at: those that came, and again those for which something may be free now.

Kept by events, begun anew from a view; never a source of truth.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import islice

from common.model import Task, TaskState
from manager.store.base import View


class AllocationQueue:
    """At first all."""

    def __init__(self) -> None:
        self._tasks: dict[str, None] = {}
        self._services: dict[str, None] = {}  # whose tasks are all to be looked at
        self._requeue_all = True

    def __len__(self) -> int:
        return len(self._tasks)

    def apply_change(self, before: Task | None, after: Task | None) -> None:
        if before is None and after is not None and after.status.state is TaskState.NEW:
            self._tasks[after.id] = None
        elif before is not None and before.id in self._tasks and (after is None or after.status != before.status):
            del self._tasks[before.id]

    def requeue(self, service_id: str = "") -> None:
        """Look at all tasks of a service, or at all there are, once more."""
        self._services[service_id] = None
        self._requeue_all |= not service_id

    def peek(self, view: View, limit: int) -> list[Task]:
        """So many of them at most, those first that came first."""
        if self._requeue_all:
            self._add(view.find(Task, "state", TaskState.NEW))
        else:
            for service_id in self._services:
                self._add(view.find(Task, "service", service_id))
        self._services.clear()
        self._requeue_all = False
        return [task for id in islice(self._tasks, limit) if (task := view.get(Task, id))]

    def discard(self, task: Task) -> None:
        """In vain, and it says why already."""
        self._tasks.pop(task.id, None)

    def _add(self, tasks: Iterable[Task]) -> None:
        self._tasks.update((task.id, None) for task in tasks if task.status.state is TaskState.NEW)
