"""Derives the progress of a rolling update from its tasks: which slots are outdated, in progress, updated or failed.

Nothing here is stored.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime, timedelta
from functools import cached_property
from itertools import islice

import msgspec

from common.model import EPOCH, Node, Service, Task, TaskState, UpdateConfig
from common.model.service import Canary
from common.model.task import UNHEALTHY_ERROR
from manager.loops.restart_backoff import MAX_CLOCK_SKEW, pending_deadline
from manager.scheduling.scheduler.filters import node_satisfies_placement
from manager.state.canary import requires_approval
from manager.state.slots import (
    EXITED_STATES,
    group_by_slot,
    is_slot_finished,
    is_task_stopped,
    may_restart,
    should_task_run,
    stable_spec_version,
    timedelta_from_ns,
)
from manager.state.specs import is_version_outdated
from manager.state.update_order import STOP_FIRST, update_order
from manager.store.base import StoreView

# After this time, an unschedulable task no longer counts toward the batch. If the slot's old task is still serving, the timeout is at
# least the monitor period.
UNSCHEDULABLE_TIMEOUT = timedelta(seconds=1)
MAX_START_FIRST_ATTEMPTS = 3  # failures before the old task is stopped first instead


class SlotUpdateProgress(msgspec.Struct, frozen=True):
    """Holds one slot's state during an update.

    `old` and `new` are its live tasks by version. `recent` holds the current-version tasks created during this update, oldest first.
    `unschedulable_since` stays None while any task of the service is still stopping.
    """

    number: int
    old: list[Task]
    new: list[Task]
    recent: list[Task]
    failures: list[Task]
    unschedulable_since: datetime | None = None

    @property
    def is_assigned(self) -> bool:
        """Whether an old task is assigned to a node. If not, it serves no traffic and can be replaced at any time."""
        return any(task.status.state.order >= TaskState.ASSIGNED.order for task in self.old)

    @property
    def has_failed(self) -> bool:
        return bool(self.failures)

    @property
    def serving_task(self) -> Task:
        """The old task that keeps serving while its successor starts."""
        return max(reversed(self.old), key=lambda task: (_is_running(task), _is_running(task) and task.status.healthy))

    @property
    def failure_count(self) -> int:
        """The number of consecutive failures of new tasks."""
        return self.failures[-1].consecutive_restarts + 1 if self.failures else 0

    @property
    def settled_at(self) -> datetime | None:
        return next((task.settled_at for task in self.recent if task.settled_at), None)

    @property
    def done_at(self) -> datetime | None:
        """When the update of this slot succeeded or last failed, or None while it is in progress."""
        return self.failures[-1].status.timestamp if self.failures else self.settled_at


class Rollout:
    """A snapshot of one service's update progress."""

    def __init__(self, view: StoreView, service: Service, config: UpdateConfig) -> None:
        self.config = config
        self._view = view
        self._service = service
        status = service.update_status
        self._started_at = status.started_at if status and status.started_at else EPOCH
        self._canary_state, self._canary = service.canary_state, service.spec.canary or Canary()
        tasks = view.find(Task, "service", service.id)
        self._last_stopped_at = _last_stop_time(view, tasks)
        slots = [
            tasks
            for tasks in group_by_slot(tasks).values()
            if any(map(should_task_run, tasks)) or is_slot_finished(service, tasks)
        ]
        self.slots = [*map(self._slot_progress, slots)]

    @cached_property
    def outdated_slots(self) -> list[SlotUpdateProgress]:
        """The slots that are eligible for a new task, starting with those whose old task is not running."""
        slots = [slot for slot in self.slots if slot.old and not slot.new]
        slots.sort(key=lambda slot: (any(map(_is_running, slot.old)), slot.number))
        return slots if self._canary_state is None else self._select_canary_slots(slots)

    def _select_canary_slots(self, outdated: list[SlotUpdateProgress]) -> list[SlotUpdateProgress]:
        """Select the canary slots. Slots from an earlier canary are always included, because their version was never approved."""
        size = self._canary.tasks
        if requires_approval(self._service):
            size = min(size, len(self.slots) - 1)  # one slot keeps the approved version
        free = max(size - len(self.canary_slots), 0)
        others = (slot for slot in outdated if not self._is_canary_slot(slot) and self._node_allows_new_version(slot))
        return [*filter(self._is_canary_slot, outdated), *islice(others, free)]

    def _node_allows_new_version(self, slot: SlotUpdateProgress) -> bool:
        """Return whether the slot's node satisfies the new version's constraints. Always true for replicated services."""
        node = None if slot.number else self._view.get(Node, slot.old[-1].node_id)
        return node is None or node_satisfies_placement(node, self._service.spec.task_template)

    def _is_canary_slot(self, slot: SlotUpdateProgress) -> bool:
        assert self._canary_state is not None
        inherited = any(task.spec_version.index in self._canary_state.superseded_versions for task in slot.old)
        done = any(map(self._is_done, slot.recent[-1:]))
        return bool(slot.new) or slot.has_failed or done or inherited

    @property
    def in_progress_slots(self) -> list[SlotUpdateProgress]:
        """The slots whose new task has neither settled nor failed, and is not unschedulable."""
        pending = (slot for slot in self.slots if slot.new and slot.recent and slot.done_at is None)
        return [slot for slot in pending if not self._is_unschedulable(slot)]

    @cached_property
    def unschedulable_slots(self) -> list[SlotUpdateProgress]:
        return [slot for slot in self.slots if self._is_unschedulable(slot)]

    @property
    def failing_slots(self) -> list[SlotUpdateProgress]:
        """The slots whose new task failed and has no running successor."""
        return [slot for slot in self.slots if slot.has_failed and not any(map(_is_running, slot.new))]

    @property
    def failure_summary(self) -> str:
        """A suffix for the status message."""
        text = ""
        if unschedulable := self.unschedulable_slots:
            text += f"; unschedulable tasks: {len(unschedulable)}: {unschedulable[0].new[-1].status.err}"
        if failing := self.failing_slots:
            text += f"; failed tasks: {len(failing)}: {failing[0].failures[-1].status.err}"
        return text

    @property
    def blocked_slots(self) -> list[SlotUpdateProgress]:
        """The unschedulable slots whose old task is still running and may hold the resources that the new one needs."""
        return [slot for slot in self.unschedulable_slots if slot.old]

    @property
    def next_scheduling_deadline(self) -> datetime | None:
        """When the next pending task will be considered unschedulable."""
        return min(filter(None, map(self._scheduling_deadline, self.slots)), default=None)

    def _is_unschedulable(self, slot: SlotUpdateProgress) -> bool:
        return slot.unschedulable_since is not None and self._scheduling_deadline(slot) is None

    def _scheduling_deadline(self, slot: SlotUpdateProgress) -> datetime | None:
        """Return when the slot will be considered unschedulable, or None if it already is or is not waiting for a node."""
        timeout = (
            max(UNSCHEDULABLE_TIMEOUT, timedelta_from_ns(self.config.monitor)) if slot.old else UNSCHEDULABLE_TIMEOUT
        )
        return pending_deadline(slot.unschedulable_since, timeout, self._view.now) if slot.unschedulable_since else None

    @property
    def newly_healthy_tasks(self) -> list[Task]:
        """The new tasks that are running and healthy but have no `settled_at` yet."""
        tasks = (task for slot in self.slots for task in slot.new if task in slot.recent)
        return [task for task in tasks if task.settled_at is None and self._is_serving(task)]

    @property
    def regressed_tasks(self) -> list[Task]:
        """The canary tasks whose `settled_at` must be reset, because they became unhealthy or a manager's clock was ahead."""
        future = self._view.now + MAX_CLOCK_SKEW
        settled = ((task, task.settled_at) for slot in self.canary_slots for task in slot.new if _is_running(task))
        return [task for task, at in settled if at and (at > future or not self._is_serving(task))]

    @property
    def replaced_slots(self) -> list[SlotUpdateProgress]:
        """The slots whose old task can be stopped, because the new one is serving or has completed."""
        return [
            slot
            for slot in self.slots
            if slot.old and (any(map(self._is_serving, slot.new)) or any(map(self._is_done, slot.recent)))
        ]

    @property
    def superseded_tasks(self) -> list[Task]:
        """The leftover tasks of an interrupted update, in non-canary slots where the stable version is also serving."""
        old_sets = (
            slot.old
            for slot in self.slots
            if self._canary_state and len(slot.old) > 1 and not self._is_canary_slot(slot)
        )
        pairs = ((next(filter(self._serves_stable_version, old), None), old) for old in old_sets)
        return [task for stable, old in pairs if stable for task in old if task is not stable]

    def _serves_stable_version(self, task: Task) -> bool:
        return task.spec_version == stable_spec_version(self._service) and self._is_serving(task)

    @property
    def has_old_tasks(self) -> bool:
        return any(slot.old for slot in self.slots)

    @property
    def is_complete(self) -> bool:
        return not self.has_old_tasks and not self.in_progress_slots

    @cached_property
    def canary_slots(self) -> list[SlotUpdateProgress]:
        return [slot for slot in self.slots if self._canary_state and self._is_canary_slot(slot)]

    @property
    def canary_healthy_since(self) -> datetime | None:
        """The time since which all canary tasks have been running or complete, or None if some task is neither."""
        times = [self._slot_healthy_since(slot) for slot in self.canary_slots]
        healthy = [*filter(None, times)]
        return max(healthy) if healthy and len(healthy) == len(times) else None

    def _slot_healthy_since(self, slot: SlotUpdateProgress) -> datetime | None:
        if self._canary_state and any(self._is_serving(task) and task not in slot.recent for task in slot.new):
            return self._canary_state.since  # the update restored a version that this task already ran
        done = (task.status.timestamp for task in slot.recent[-1:] if self._is_done(task))
        return next((task.settled_at for task in slot.new if task.settled_at), next(done, None))

    @property
    def monitor_deadline(self) -> datetime | None:
        """When the monitor period of the tasks replaced so far expires, or None if it has expired."""
        monitor = timedelta_from_ns(self.config.monitor)
        done = (slot.done_at for slot in self.slots if slot.done_at)
        return max(filter(None, (pending_deadline(at, monitor, self._view.now) for at in done)), default=None)

    def failure_over_threshold(self) -> Task | None:
        """Return the latest failed task if `max_failure_ratio` is exceeded. Tasks in `blocked_slots` count as failed."""
        failed = [slot.failures[-1] for slot in self.slots if slot.has_failed]
        failed += [slot.new[-1] for slot in self.blocked_slots if not slot.has_failed]
        too_many = len(failed) > self.config.max_failure_ratio * len(self.slots)
        return max(failed, key=lambda task: task.status.timestamp) if failed and too_many else None

    def _slot_progress(self, tasks: list[Task]) -> SlotUpdateProgress:
        alive = [task for task in tasks if should_task_run(task)]
        old = [task for task in alive if self._is_old(task)]
        since = min(self._started_at, self._canary_state.since) if self._canary_state else self._started_at
        recent = [t for t in tasks if t.created_at >= since and t.spec_version == self._service.spec_version]
        counted = (
            task for task in recent if task.created_at >= self._started_at and not self._was_evicted(task, recent)
        )
        failures = [task for task in counted if self._has_task_failed(task)]
        new = [task for task in alive if task not in old]
        return SlotUpdateProgress(tasks[0].slot, old, new, recent, failures, self._unschedulable_since(new))

    def _unschedulable_since(self, new: list[Task]) -> datetime | None:
        status = new[-1].status if new else None
        if status is None or not status.err or status.state.order >= TaskState.ASSIGNED.order:
            return None
        return max(new[-1].created_at, self._last_stopped_at) if self._last_stopped_at else None

    def _was_evicted(self, task: Task, recent: list[Task]) -> bool:
        """Return whether a canary task was replaced before it exited (as after node loss), so its version is not to blame."""
        if self._canary_state is None or should_task_run(task):
            return False
        later = (other for other in recent if other.created_at > task.created_at)
        successor = min(later, key=lambda other: other.created_at, default=None)
        return successor is not None and not successor.consecutive_restarts

    def _has_task_failed(self, task: Task) -> bool:
        """Return whether the task's exit or failed health check counts against the update.

        A failure counts before the task has settled, within the monitor period, and throughout the canary phase.
        """
        unhealthy = _is_unhealthy(task) and not self._is_serving(task)
        if not unhealthy and (task.status.state not in EXITED_STATES or self._is_done(task)):
            return False
        monitor = timedelta_from_ns(self.config.monitor)
        return (
            self._canary_state is not None
            or task.settled_at is None
            or task.status.timestamp - task.settled_at <= monitor
        )

    def _is_serving(self, task: Task) -> bool:
        """Return whether the task is running and healthy enough for the update to proceed.

        Outside a canary phase, an unhealthy task also qualifies if the failure action is "continue", or if `update_config` is unset
        and the default order is stop-first, as in Docker Compose.
        """
        spec = self._service.spec
        like_compose = _is_unhealthy(task) and spec.update_config is None and update_order(spec) == STOP_FIRST
        tolerant = self._canary_state is None and (like_compose or self.config.failure_action == "continue")
        return _is_running(task) and (task.status.healthy or (tolerant and _is_unhealthy(task)))

    def _is_done(self, task: Task) -> bool:
        return task.status.state is TaskState.COMPLETE and not may_restart(self._service, task)

    def _is_old(self, task: Task) -> bool:
        service = self._service
        if task.spec_version == service.spec_version:
            return False
        if is_version_outdated(service, task.spec_version.index):
            return True
        node = self._view.get(Node, task.node_id)
        return node is None or not node_satisfies_placement(node, service.spec.task_template)


def _last_stop_time(view: StoreView, tasks: Sequence[Task]) -> datetime | None:
    """Return when the service's last task stopped, or None while one is still stopping and may free resources."""
    retired = [task for task in tasks if not should_task_run(task)]
    if not all(is_task_stopped(view, task) for task in retired):
        return None
    return max((task.status.timestamp for task in retired), default=EPOCH)


def _is_running(task: Task) -> bool:
    return task.status.state == TaskState.RUNNING


def _is_unhealthy(task: Task) -> bool:
    return _is_running(task) and UNHEALTHY_ERROR in task.status.err
