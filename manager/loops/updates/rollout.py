"""Derives the progress of a rolling update from its tasks: which slots are outdated, in progress, updated or failed.

Nothing here is stored. manager/state/services/task_condition.py decides which problems of a task count as failures.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime, timedelta
from functools import cached_property
from itertools import islice

import msgspec

from common.clock import MAX_CLOCK_SKEW, pending_deadline
from common.model import EPOCH, Node, Service, Task, TaskState
from common.model.service import Canary
from common.model.service_policy import START_FIRST, UpdatePolicy
from common.reasons import Reason
from manager.loops.tasks.restart_backoff import is_task_start_held
from manager.loops.updates.handover import expects_freed_resources, is_prepared
from manager.scheduling.scheduler.filters import node_satisfies_placement
from manager.scheduling.scheduler.usage import NO_RESERVATION, task_reservation
from manager.state.services.finishing import is_finishing
from manager.state.services.policy import declared_update, serves_requests, service_policy
from manager.state.services.stable_version import runs_fallback_version
from manager.state.services.task_condition import (
    TaskCondition,
    classify_task,
    is_unhealthy,
    slow_start_deadline,
)
from manager.state.tasks.canary import keeps_approved_slot
from manager.state.tasks.slots import (
    EXITED_STATES,
    group_by_slot,
    is_handing_over,
    is_slot_finished,
    is_task_stopped,
    may_restart,
    should_task_run,
    stable_spec_version,
    timedelta_from_ns,
)
from manager.state.tasks.specs import is_rolling_back, is_version_outdated, route_ports
from manager.store.base import StoreView
from manager.store.indices import is_stopped_by_user, slot_key

# After this time, an unschedulable task no longer counts toward the batch. If the slot's old task is still serving, the timeout is at
# least the monitor period.
UNSCHEDULABLE_TIMEOUT = timedelta(seconds=1)
CONTENDED_TIMEOUT = timedelta(minutes=2)  # applies instead while another service is releasing reservations
LAST_RESORT_TIMEOUT = timedelta(seconds=30)  # applies instead in a trial, if the service has no other task to try
MAX_OVERLAP_ATTEMPTS = 3  # failures of a replacement before the old task is stopped without waiting for it
# With the defaults of `shoal up`, the first new task serves for TRIAL_PERIOD before any other task is stopped. The update completes
# HANDOVER_PERIOD later, when the old tasks have left load balancing. Together they take as long as the default monitor period.
TRIAL_PERIOD = timedelta(seconds=4)
HANDOVER_PERIOD = timedelta(seconds=1)


class SlotUpdateProgress(msgspec.Struct, frozen=True):
    """Holds one slot's state during an update.

    `old` and `new` are its live tasks by version; an old task that has proved itself comes last. `recent` holds the current-version
    tasks created during this update, oldest first. `unschedulable_since` stays None while any task of the service is still stopping, or
    is being prepared to replace another. `retried` holds the tasks whose exit does not count, and which are not part of `recent`.
    """

    number: int
    old: list[Task]
    new: list[Task]
    recent: list[Task]
    failures: list[Task]
    retried: list[Task]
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
        return max(reversed(self.old), key=_rank_serving_task)

    @property
    def last_exit(self) -> Task | None:
        """The slot's latest unsuccessful task, whether or not it counts as a failure."""
        return max((*self.failures, *self.retried), key=lambda task: task.created_at, default=None)

    @property
    def awaits_disk_space(self) -> bool:
        """Whether the last replacement could not be prepared, because the old task's files fill the disk."""
        return self.last_exit is not None and self.last_exit.status.reason == Reason.PREDECESSOR_FILLS_DISK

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

    def __init__(self, view: StoreView, service: Service, config: UpdatePolicy) -> None:
        self.config = config
        self._view = view
        self._service = service
        status = service.update_status
        self._started_at = status.started_at if status and status.started_at else EPOCH
        self._canary_state, self._canary = service.canary_state, service.spec.canary or Canary()
        tasks = view.find(Task, "service", service.id)
        self._has_trial = config.has_trial
        loading = _find_loading_tasks(view, service, tasks) if _waits_for_loading(service, config) else []
        self._loading_tasks = {task.id: task for task in loading}
        slots = [
            tasks
            for tasks in group_by_slot(tasks).values()
            if any(map(should_task_run, tasks)) or is_slot_finished(service, tasks)
        ]
        self._last_stopped_at = (
            None if any(map(_is_preparing_replacement, slots)) else _last_stop_time(view, service, tasks)
        )
        self.slots = [*map(self._slot_progress, slots)]

    @cached_property
    def outdated_slots(self) -> list[SlotUpdateProgress]:
        """The slots that are eligible for a new task, starting with those whose old task is not running."""
        slots = [slot for slot in self.slots if slot.old and not slot.new]
        slots.sort(key=lambda slot: (not slot.retried, any(map(_is_running, slot.old)), slot.number))
        return slots if self._canary_state is None else self._select_canary_slots(slots)

    def _select_canary_slots(self, outdated: list[SlotUpdateProgress]) -> list[SlotUpdateProgress]:
        """Select the canary slots. Slots from an earlier canary are always included, because their version was never approved."""
        size = self._canary.tasks
        if keeps_approved_slot(self._service):
            size = min(size, len(self.slots) - 1)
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

    @cached_property
    def trial_deadline(self) -> datetime | None:
        """When the first new task will have served long enough, or None if no trial is in progress."""
        started_at = min(filter(None, (slot.settled_at for slot in self.slots)), default=None)
        if not self._has_trial or started_at is None:
            return None
        return pending_deadline(started_at, TRIAL_PERIOD, self._view.now)

    @property
    def awaits_trial(self) -> bool:
        """Whether the new version must prove itself, and none of its tasks has come up yet."""
        return self._has_trial and not any(slot.settled_at for slot in self.slots)

    @property
    def prepared_slots(self) -> list[SlotUpdateProgress]:
        """The slots whose new task is ready to start as soon as the old one has stopped."""
        return [slot for slot in self.slots if slot.old and any(map(is_prepared, slot.new))]

    @property
    def in_progress_slots(self) -> list[SlotUpdateProgress]:
        """The slots whose new task has neither settled nor failed, and is not unschedulable."""
        pending = (slot for slot in self.slots if slot.new and (slot.recent or slot.retried) and slot.done_at is None)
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
    def next_task_deadline(self) -> datetime | None:
        """When the next pending task will be considered unschedulable, or the time of the next slow one is over."""
        deadlines = [*map(self._scheduling_deadline, self.slots)]
        unhealthy = (task for slot in self.slots for task in slot.new if is_unhealthy(task))
        deadlines += (slow_start_deadline(self._view, self._service, task) for task in unhealthy)
        return min(filter(None, deadlines), default=None)

    def _is_unschedulable(self, slot: SlotUpdateProgress) -> bool:
        return slot.unschedulable_since is not None and self._scheduling_deadline(slot) is None

    def _scheduling_deadline(self, slot: SlotUpdateProgress) -> datetime | None:
        """Return when the slot will be considered unschedulable, or None if it already is or is not waiting for a node."""
        if slot.unschedulable_since is None:
            return None
        timeout = UNSCHEDULABLE_TIMEOUT
        if slot.old:
            timeout = max(timeout, timedelta_from_ns(self.config.monitor))
        elif self._has_no_task_left:
            timeout = LAST_RESORT_TIMEOUT + _predecessor_stop_time(self._service)
        if slot.old and self._has_reservation and expects_freed_resources(self._view, slot.serving_task):
            timeout = max(timeout, CONTENDED_TIMEOUT)
        return pending_deadline(slot.unschedulable_since, timeout, self._view.now)

    @cached_property
    def _has_no_task_left(self) -> bool:
        """Whether no old task remains although the trial has not begun, so that an update that gave up would leave nothing running."""
        return self.awaits_trial and not self.has_old_tasks

    @property
    def _has_reservation(self) -> bool:
        return task_reservation(self._service.spec.task_template) != NO_RESERVATION

    @property
    def newly_healthy_tasks(self) -> list[Task]:
        """The new tasks that are running and healthy but have no `settled_at` yet."""
        tasks = (task for slot in self.slots for task in slot.new if task in slot.recent)
        return [task for task in tasks if task.settled_at is None and self._is_serving(task)]

    @property
    def regressed_tasks(self) -> list[Task]:
        """The tasks whose `settled_at` must be reset.

        A new task has turned out to be still loading. A canary task has become unhealthy, or a manager's clock was ahead.
        """
        future = self._view.now + MAX_CLOCK_SKEW
        settled = ((task, task.settled_at) for slot in self.canary_slots for task in slot.new if _is_running(task))
        canaries = [task for task, at in settled if at and (at > future or not self._is_serving(task))]
        return canaries or [task for task in self._loading_tasks.values() if task.settled_at]

    @property
    def replaced_slots(self) -> list[SlotUpdateProgress]:
        """The slots whose old task can be stopped, because the new one is serving or has completed."""
        if self.trial_deadline:
            return []
        return [
            slot
            for slot in self.slots
            if slot.old and (any(map(self._is_serving, slot.new)) or any(map(self._is_done, slot.recent)))
        ]

    @property
    def superseded_tasks(self) -> list[Task]:
        """The leftover tasks of an interrupted update: those that never started, and those next to a canary's stable version."""
        unstarted = [task for slot in self.slots if slot.new for task in slot.old if is_task_start_held(task)]
        old_sets = (
            slot.old
            for slot in self.slots
            if self._canary_state and len(slot.old) > 1 and not self._is_canary_slot(slot)
        )
        pairs = ((next(filter(self._serves_stable_version, old), None), old) for old in old_sets)
        # A drain's replacement is no leftover.
        extra = (task for stable, old in pairs if stable for task in old if stable.id not in (task.id, task.replaces))
        return [*unstarted, *extra]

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
        done = [slot.done_at for slot in self.slots if slot.done_at]
        periods = []
        if self._has_trial and done:
            periods += [(min(done), TRIAL_PERIOD + HANDOVER_PERIOD), (max(done), HANDOVER_PERIOD)]
        if declared_update(self._service.spec).monitor or not self._has_trial:
            periods += [(at, monitor) for at in done]
        deadlines = (pending_deadline(start, length, self._view.now) for start, length in periods)
        return max(filter(None, deadlines), default=None)

    def failure_over_threshold(self) -> Task | None:
        """Return the latest failed task if `max_failure_ratio` is exceeded. Tasks in `blocked_slots` count as failed."""
        failed = [slot.failures[-1] for slot in self.slots if slot.has_failed]
        failed += [slot.new[-1] for slot in self.blocked_slots if not slot.has_failed]
        if self._has_no_task_left and not self.in_progress_slots:
            failed += [slot.new[-1] for slot in self.unschedulable_slots]
        too_many = len(failed) > self.config.max_failure_ratio * len(self.slots)
        return max(failed, key=lambda task: task.status.timestamp) if failed and too_many else None

    def _slot_progress(self, tasks: list[Task]) -> SlotUpdateProgress:
        alive = [task for task in tasks if should_task_run(task)]
        old = [task for task in alive if self._is_old(task)]
        old.sort(key=lambda task: runs_fallback_version(self._service, task))
        # An unhealthy task that an earlier update left behind must reach a verdict too, or its slot would never finish.
        adopted = [task for task in alive if task not in old and is_unhealthy(task)] if old else []
        recent = [task for task in tasks if self._is_recent(task) or task in adopted]
        unsuccessful = self._select_unsuccessful(recent, adopted)
        retried = self._select_retried(unsuccessful)
        failures = [task for task in unsuccessful if task not in retried]

        recent = [task for task in recent if task not in retried]
        new = [task for task in alive if task not in old]
        return SlotUpdateProgress(tasks[0].slot, old, new, recent, failures, retried, self._unschedulable_since(new))

    def _select_unsuccessful(self, recent: list[Task], adopted: list[Task]) -> list[Task]:
        recent = [task for task in recent if not is_stopped_by_user(task)]
        counted = (task for task in recent if self._has_trial or task.created_at >= self._started_at or task in adopted)
        return [task for task in counted if not self._was_evicted(task, recent) and self._has_task_failed(task)]

    def _select_retried(self, unsuccessful: list[Task]) -> list[Task]:
        return [task for task in unsuccessful if self._classify(task) is TaskCondition.RETRIED]

    def _classify(self, task: Task) -> TaskCondition:
        return classify_task(self._view, self._service, task)

    def _is_recent(self, task: Task) -> bool:
        """Return whether the task is one of this update. A trial includes all live tasks, and none that the cluster has stopped."""
        if task.spec_version != self._service.spec_version:
            return False
        if self._has_trial and task.status.state not in EXITED_STATES:
            return should_task_run(task)
        since = min(self._started_at, self._canary_state.since) if self._canary_state else self._started_at
        return task.created_at >= since or (self._has_trial and should_task_run(task))

    def _unschedulable_since(self, new: list[Task]) -> datetime | None:
        if not new or self._classify(new[-1]) is not TaskCondition.UNSCHEDULABLE:
            return None
        if new[-1].status.reason == Reason.NODES_CUT_OFF:
            return None  # the manager's own outage says nothing about the new version
        rejected_at = new[-1].rejected_at or new[-1].created_at  # a wait before that, as for a volume, does not count
        return max(rejected_at, self._last_stopped_at) if self._last_stopped_at else None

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
        unhealthy = self._classify(task) is TaskCondition.UNHEALTHY and not self._is_serving(task)
        if not unhealthy and (task.status.state not in EXITED_STATES or self._is_done(task)):
            return False
        monitor = timedelta_from_ns(self.config.monitor)
        return (
            self._canary_state is not None
            or task.settled_at is None
            or task.status.timestamp - task.settled_at <= monitor
        )

    def _is_serving(self, task: Task) -> bool:
        """Return whether the task is running and healthy enough for the update to proceed."""
        if task.id in self._loading_tasks:
            return False
        if _is_running(task) and task.status.healthy:
            return True
        return is_unhealthy(task) and self._tolerates_unhealthy and not self._is_awaited_by_rollback(task)

    def _is_awaited_by_rollback(self, task: Task) -> bool:
        """Return whether a restored task may still be starting, while a healthy predecessor serves in its slot."""
        if not is_rolling_back(self._service) or self._classify(task) is not TaskCondition.SLOW:
            return False
        live = filter(should_task_run, self._view.find(Task, "slot", slot_key(task)))
        return any(self._is_old(other) and _is_running(other) and other.status.healthy for other in live)

    @cached_property
    def _tolerates_unhealthy(self) -> bool:
        """Whether an unhealthy task counts as serving.

        By default it does if no healthy version is at stake, so that a service with a wrong health check can still be updated.
        """
        spec, fallback = self._service.spec, self._service.fallback
        if self._canary_state is not None:
            return False
        if self.config.failure_action == "continue":
            return True
        if declared_update(spec).failure_action:
            return False
        if fallback is not None:
            return not fallback.healthy
        return is_rolling_back(self._service) or not (route_ports(spec) and self.config.order == START_FIRST)

    def _is_done(self, task: Task) -> bool:
        """Return whether the task has done its work. In a trial, a server that exits has failed, whatever its exit code."""
        if task.status.state is not TaskState.COMPLETE or may_restart(self._service, task):
            return False
        return not (self._has_trial and serves_requests(self._service))

    def _is_old(self, task: Task) -> bool:
        service = self._service
        if task.spec_version == service.spec_version:
            return False
        if is_version_outdated(service, task.spec_version.index):
            return True
        node = self._view.get(Node, task.node_id)
        return node is None or not node_satisfies_placement(node, service.spec.task_template)


def _waits_for_loading(service: Service, config: UpdatePolicy) -> bool:
    """Return whether this is a trial or its rollback, whose completion tells the user that the service works."""
    return config.has_trial or (is_rolling_back(service) and service_policy(service).update.has_trial)


def _find_loading_tasks(view: StoreView, service: Service, tasks: Sequence[Task]) -> list[Task]:
    """Return the new tasks that are still loading (worker/agent/readiness/loading_watch.py), unless another one has settled."""
    loading = []
    for task in tasks:
        if task.spec_version != service.spec_version or not should_task_run(task) or not _is_running(task):
            continue
        if classify_task(view, service, task) is TaskCondition.LOADING:
            loading.append(task)
        elif task.settled_at:
            return []
    return loading


def _last_stop_time(view: StoreView, service: Service, tasks: Sequence[Task]) -> datetime | None:
    """Return when the service's last task stopped, or None while one is still stopping and may free resources."""
    retired = [task for task in tasks if not should_task_run(task) and not is_finishing(view, service, task)]
    if not all(is_task_stopped(view, task) for task in retired):
        return None
    return max((task.status.timestamp for task in retired), default=EPOCH)


def _predecessor_stop_time(service: Service) -> timedelta:
    """Return the configured time for which the tasks from before a rename can keep their ports and volumes while they stop."""
    if service.fallback is None or not service.fallback.renamed or service.previous_spec is None:
        return timedelta()
    container = service.previous_spec.task_template.container_spec
    return timedelta_from_ns(container.stop_grace_period or 0) if container else timedelta()


def _is_preparing_replacement(slot_tasks: list[Task]) -> bool:
    """Return whether a node is preparing the slot's next task, which holds resources in addition to its predecessor."""
    *older, newest = slot_tasks
    is_preparing = TaskState.ASSIGNED.order <= newest.status.state.order <= TaskState.READY.order
    return is_preparing and is_task_start_held(newest) and any(map(should_task_run, older))


def _rank_serving_task(task: Task) -> tuple[bool, bool, bool]:
    """A task on a silent node may still be serving, so it yields only to a successor that is running too."""
    has_started = task.status.state is TaskState.RUNNING
    return has_started, has_started and task.status.healthy, _is_running(task)


def _is_running(task: Task) -> bool:
    return task.status.state == TaskState.RUNNING and not is_handing_over(task)
