"""Indexes pending tasks and recent task failures, so that the scheduler does not have to scan the store.

Both indexes are caches, built from a view and updated by events.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from datetime import datetime, timedelta

from common.clock import is_in_future
from common.model import Task, TaskState
from manager.state.tasks.slots import FAILURE_STATES
from manager.store.base import StoreView

GroupKey = tuple[str, int, str]  # service ID, spec version, preassigned node ID
# A task whose desired state is PENDING is held back from scheduling.
SCHEDULABLE_DESIRED_STATES = frozenset(
    state for state in TaskState if TaskState.PENDING.order < state.order <= TaskState.COMPLETE.order
)
FAILURE_THRESHOLD = 5  # a node ranks last for a service after this many failures within FAILURE_WINDOW
FAILURE_WINDOW = timedelta(minutes=5)


class PendingTasks:
    """Groups the tasks that wait for a node, so that identical tasks are scheduled together."""

    def __init__(self, tasks: Iterable[Task] = ()) -> None:
        self._groups: dict[GroupKey, dict[str, None]] = {}
        for task in tasks:
            self.apply_change(None, task)

    def apply_change(self, before: Task | None, after: Task | None) -> bool:
        """Return whether the task has started to wait for a node."""
        was_waiting = False
        if before is not None and (was_waiting := awaits_scheduling(before)):
            key = _group_key(before)
            del self._groups[key][before.id]
            if not self._groups[key]:
                del self._groups[key]
        if after is None or not awaits_scheduling(after):
            return False
        self._groups.setdefault(_group_key(after), {})[after.id] = None
        return not was_waiting

    def __bool__(self) -> bool:
        return bool(self._groups)

    def groups(self, view: StoreView) -> Iterator[Iterator[Task]]:
        """Yield the tasks of each group in FIFO order."""
        for ids in self._groups.values():
            yield filter(None, (view.get(Task, id) for id in ids))


def awaits_scheduling(task: Task) -> bool:
    return task.status.state is TaskState.PENDING and task.desired_state in SCHEDULABLE_DESIRED_STATES


def _group_key(task: Task) -> GroupKey:
    return task.service_id, task.spec_version.index, task.node_id


class RecentTaskFailures:
    """Tracks failed tasks per service, so that the service's next tasks prefer other nodes."""

    def __init__(self, tasks: Iterable[Task] = ()) -> None:
        self._services: dict[str, dict[str, tuple[str, datetime]]] = {}  # service → task → (node, time)
        for task in tasks:
            self.apply_change(None, task)

    def apply_change(self, before: Task | None, after: Task | None) -> None:
        if after is not None and after.status.state in FAILURE_STATES:
            self._services.setdefault(after.service_id, {})[after.id] = after.node_id, after.status.timestamp
        elif before is not None and before.status.state in FAILURE_STATES:
            failed = self._services[before.service_id]
            del failed[before.id]
            if not failed:
                del self._services[before.service_id]

    def faulty_nodes(self, service_id: str, now: datetime) -> frozenset[str]:
        failed = self._services.get(service_id, {}).values()
        counts = Counter(node for node, when in failed if now - when < FAILURE_WINDOW and not is_in_future(when, now))
        return frozenset(node for node, count in counts.items() if count >= FAILURE_THRESHOLD)
