"""Derives actions and task statuses from assigned tasks and observed containers.

It does no I/O and takes the time as a parameter.

After each event (an assignment, an action result or a container change), the rules in worker/agent/tasks/rules.py are applied to the
affected tasks. The status first advances as far as the observations allow, and then the next action is chosen. Each task has at
most one action in progress, so its actions run in order.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from datetime import datetime, timedelta

import msgspec

from common.model import Task, TaskState, TaskStatus
from common.model.stop_reason import StopReason
from common.model.task import LOADING_MESSAGE, ClosedPorts, NetworkUse
from common.protocol.wire import Assignments
from common.reasons import Reason
from worker.agent.base import ContainerPhase, ObservedContainer
from worker.agent.readiness.network_watch import NetworkObservation, merge_network_use
from worker.agent.readiness.readiness import PortReadiness, find_unopened_ports
from worker.agent.tasks.actions import TaskAction, TaskActionKind, TaskActionResult
from worker.agent.tasks.rules import (
    TrackedTask,
    are_dependencies_assigned,
    build_action,
    build_task_status,
    next_action,
    next_status,
    secret_and_config_ids,
    with_stop_reason,
)
from worker.runtime.start_errors import CREATE_ERROR_PREFIX

MIN_REPORTED_LOADING_TIME = timedelta(seconds=1)
MAX_RELOAD_ERROR_LENGTH = 1000  # characters
MAX_LOADING_TIME = timedelta(minutes=1)  # a task that is busy for longer is assumed to be working


class TaskReconciler:
    """Tracks the worker's tasks. Each event method returns the actions that the event causes."""

    def __init__(self, containers: Mapping[str, ObservedContainer]) -> None:
        """Start from the task containers that already exist on the node, by task ID."""
        self._unclaimed_containers = dict(containers)
        self._tasks: dict[str, TrackedTask] = {}
        self._status_changes: dict[str, TaskStatus] = {}
        self._assigned = Assignments()

    def assign(self, assignments: Assignments, now: datetime) -> list[TaskAction]:
        """Apply the full set of tasks: add new ones, reconcile changed ones and remove those that are absent."""
        absent = [task_id for task_id in self._tasks if task_id not in assignments.tasks]
        for task_id in absent:
            self._tasks[task_id].task = None
        changed = [task for task in assignments.tasks.values() if self._has_changed(task, assignments)]
        for task in changed:
            self._update_task(task, are_dependencies_assigned(task, assignments))
        self._assigned = assignments
        return self._reconcile([*absent, *(task.id for task in changed)], now)

    def _has_changed(self, task: Task, assignments: Assignments) -> bool:
        """Return whether the task or its dependencies differ, by identity, from the previous assignments."""
        before = self._assigned
        return (
            before.tasks.get(task.id) is not task
            or before.networks is not assignments.networks
            or before.secrets is not assignments.secrets
            or before.configs is not assignments.configs
            or before.accounts is not assignments.accounts
        )

    def _update_task(self, task: Task, dependencies_ready: bool) -> None:
        tracked = self._tasks.get(task.id)
        if tracked is None:
            tracked = self._tasks[task.id] = TrackedTask(
                task, task.status, self._unclaimed_containers.pop(task.id, None)
            )
        tracked.task = task
        tracked.dependencies_ready = dependencies_ready
        tracked.networks = tuple(a.network_id for a in task.networks_attachments)
        if task.status.state.order > tracked.status.state.order or _is_same_status(task.status, tracked.status):
            tracked.status = task.status
            self._status_changes.pop(task.id, None)

    def drop_orphans(self, now: datetime) -> list[TaskAction]:
        """Remove the existing containers of unassigned tasks. Call this only after a manager has confirmed the assignments."""
        for task_id, observed in self._unclaimed_containers.items():
            self._tasks[task_id] = TrackedTask(None, TaskStatus(state=TaskState.ORPHANED), observed)
        orphans, self._unclaimed_containers = list(self._unclaimed_containers), {}
        return self._reconcile(orphans, now)

    def on_container_change(self, task_id: str, observed: ObservedContainer | None, now: datetime) -> list[TaskAction]:
        """Handle a container change, whether spontaneous or caused by an action in progress."""
        tracked = self._tasks.get(task_id)
        if tracked is None:
            self._observe_unclaimed(task_id, observed)
            return []
        if tracked.pending_action is None or tracked.pending_action.kind in (
            TaskActionKind.START,
            TaskActionKind.RENEW,
            TaskActionKind.DELIVER,
            TaskActionKind.CHECK_PORTS,
            TaskActionKind.STOP,
        ):
            tracked.observed = observed
        return self._reconcile([task_id], now)

    def _observe_unclaimed(self, task_id: str, observed: ObservedContainer | None) -> None:
        if observed is None:
            self._unclaimed_containers.pop(task_id, None)
        elif task_id in self._unclaimed_containers:
            self._unclaimed_containers[task_id] = observed

    def finish_action(self, result: TaskActionResult, now: datetime) -> list[TaskAction]:
        task_id = result.action.task_id
        tracked = self._tasks[task_id]
        assert tracked.pending_action is result.action
        tracked.pending_action = None
        if result.action.kind is TaskActionKind.DELIVER:
            if result.action.task and not result.error:  # otherwise it is retried, and the task keeps running
                tracked.project_files = result.action.task.project_files
        elif result.error and result.action.kind is TaskActionKind.RENEW and tracked.status.state is TaskState.RUNNING:
            tracked.reload_error = result.error[:MAX_RELOAD_ERROR_LENGTH]  # it is retried, and the task keeps running
            tracked.files = None
        elif result.error:
            self._fail_task(tracked, result, now)
        elif result.action.kind is TaskActionKind.CHECK_PORTS:
            if ports := tracked.checked_ports:
                tracked.readiness.record_check(ports, result.listeners, now)
        elif result.action.kind is TaskActionKind.REMOVE and tracked.task is None:
            del self._tasks[task_id]
            return []
        else:
            tracked.observed = _newer_observation(tracked.observed, result.observed)
            if result.action.task is not None:
                tracked.files = secret_and_config_ids(result.action.task)
                tracked.reload_error = ""
        return self._reconcile([task_id], now)

    def _fail_task(self, tracked: TrackedTask, result: TaskActionResult, now: datetime) -> None:
        if tracked.status.state.terminal:
            return
        prepare = result.action.kind is TaskActionKind.PREPARE
        state = TaskState.REJECTED if prepare else TaskState.FAILED
        activity = (
            "updating secrets and configs" if result.action.kind is TaskActionKind.RENEW else "starting container"
        )
        text = (
            result.error if prepare else f"{activity} failed: {result.error.removeprefix(f'{CREATE_ERROR_PREFIX}: ')}"
        )
        status = build_task_status(tracked, state, result.action.kind.value, now, text)
        if result.reason:
            status = status.with_reason(result.reason)
        reason = StopReason.REJECTED if prepare else StopReason.START_FAILED
        self._set_status(result.action.task_id, tracked, with_stop_reason(status, reason))

    def take_status_changes(self) -> dict[str, TaskStatus]:
        """Return the latest status of each task that has changed since the last call."""
        changed, self._status_changes = self._status_changes, {}
        return changed

    def unreported_statuses(self) -> dict[str, TaskStatus]:
        """Return the statuses that differ from those in the assignments, which the manager may not have received."""
        return {
            task_id: tracked.status
            for task_id, tracked in self._tasks.items()
            if tracked.task is not None and tracked.status != tracked.task.status
        }

    def __contains__(self, task_id: str) -> bool:
        return task_id in self._tasks

    def networks_in_use(self) -> set[str]:
        """Return the networks of all unfinished tasks, including those being removed."""
        return {network for tracked in self._tasks.values() if not tracked.is_finished for network in tracked.networks}

    def route_ports(self, task_id: str) -> tuple[int, ...]:
        return self._tasks[task_id].route_ports if task_id in self._tasks else ()

    def has_visible_sockets(self, task_id: str) -> bool:
        """Return whether the task is running and healthy, and the kernel lists its sockets."""
        tracked = self._tasks.get(task_id)
        if tracked is None or tracked.should_stop or tracked.has_own_network_stack:
            return False
        return _is_ready(tracked.status)

    def record_closed_ports(self, task_id: str, closed: ClosedPorts | None) -> None:
        if self.has_visible_sockets(task_id) and (tracked := self._tasks[task_id]).status.closed_ports != closed:
            self._set_status(task_id, tracked, msgspec.structs.replace(tracked.status, closed_ports=closed))

    def record_finishing(self, task_id: str, finishing: str) -> None:
        tracked = self._tasks[task_id]
        is_running = tracked.task is not None and tracked.status.state is TaskState.RUNNING
        if is_running and tracked.status.finishing != finishing:
            self._set_status(task_id, tracked, msgspec.structs.replace(tracked.status, finishing=finishing))

    def list_networked_tasks(self) -> list[str]:
        return [task_id for task_id, tracked in self._tasks.items() if tracked.reports_network_use]

    def record_network_use(self, task_id: str, seen: NetworkObservation, now: datetime) -> None:
        tracked = self._tasks.get(task_id)
        if tracked is None or not tracked.reports_network_use:
            return
        known = tracked.status.network_use or NetworkUse()
        merged = merge_network_use(known, seen, now)
        if merged != known:
            self._set_status(task_id, tracked, msgspec.structs.replace(tracked.status, network_use=merged))

        unopened = find_unopened_ports(tracked.unverified_ports, seen.listening_ports)
        tracked.unverified_ports = ()
        if unopened:
            self._set_status(task_id, tracked, msgspec.structs.replace(tracked.status, unopened_ports=unopened))

    def list_loading_tasks(self) -> list[str]:
        return [task_id for task_id, tracked in self._tasks.items() if tracked.may_be_loading]

    def record_activity(self, task_id: str, now: datetime, *, is_busy: bool) -> None:
        tracked = self._tasks.get(task_id)
        if tracked is None or not tracked.may_be_loading:
            return
        uptime = abs(now - (tracked.status.up_since or tracked.status.timestamp))  # the clock may have been set back
        tracked.has_loaded = not is_busy or uptime >= MAX_LOADING_TIME

        is_slow = not tracked.has_loaded and uptime >= MIN_REPORTED_LOADING_TIME
        if is_slow != (tracked.status.reason == Reason.LOADING):
            status = msgspec.structs.replace(tracked.status, message=LOADING_MESSAGE if is_slow else "started")
            self._set_status(task_id, tracked, status.with_reason(Reason.LOADING if is_slow else ""))

    def started_container_id(self, task_id: str) -> str | None:
        """Return the task's container ID, or None until it has started and has a log to follow."""
        tracked = self._tasks.get(task_id)
        observed = tracked.observed if tracked is not None else None
        return observed.container_id if observed is not None and observed.phase is not ContainerPhase.CREATED else None

    def _reconcile(self, task_ids: Iterable[str], now: datetime) -> list[TaskAction]:
        actions = []
        for task_id in task_ids:
            tracked = self._tasks[task_id]
            while (status := next_status(tracked, now)) is not None:
                self._set_status(task_id, tracked, status)
            if tracked.pending_action is None and (kind := next_action(tracked)) is not None:
                tracked.pending_action = build_action(kind, task_id, tracked)
                actions.append(tracked.pending_action)
        return actions

    def _set_status(self, task_id: str, tracked: TrackedTask, status: TaskStatus) -> None:
        if _is_ready(status) and not _is_ready(tracked.status) and not tracked.was_ready:
            tracked.unverified_ports = tracked.predecessor_ports
        tracked.status = status
        if _is_ready(status):
            tracked.was_ready = True
            tracked.readiness = PortReadiness()  # for a restart of the container
        self._status_changes[task_id] = status


def _is_ready(status: TaskStatus) -> bool:
    return status.state is TaskState.RUNNING and status.healthy


def _is_same_status(remote: TaskStatus, local: TaskStatus) -> bool:
    """Return whether the manager's status equals the worker's, ignoring timestamps."""
    return msgspec.structs.replace(remote, timestamp=local.timestamp, up_since=local.up_since) == local


_PHASE_ORDER = {phase: number for number, phase in enumerate(ContainerPhase)}


def _newer_observation(before: ObservedContainer | None, result: ObservedContainer | None) -> ObservedContainer | None:
    """Return the action's result, unless the same or a later phase was observed while the action ran."""
    if before is None or result is None or _PHASE_ORDER[before.phase] < _PHASE_ORDER[result.phase]:
        return result
    return result if result.phase is before.phase and result.awaited_service else before
