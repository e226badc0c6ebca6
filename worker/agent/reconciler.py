"""Derives actions and task statuses from assigned tasks and observed containers.

It does no I/O and takes the time as a parameter.

After each event (an assignment, an action result or a container change), the rules in worker/agent/rules.py are applied to the
affected tasks. The status first advances as far as the observations allow, and then the next action is chosen. Each task has at
most one action in progress, so its actions run in order.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from datetime import datetime

import msgspec

from common.model import Task, TaskState, TaskStatus
from common.protocol.wire import Assignments
from worker.agent.actions import ActionKind, ActionResult, TaskAction
from worker.agent.base import ContainerPhase, ObservedContainer
from worker.agent.rules import (
    TrackedTask,
    build_status,
    has_dependencies,
    next_action,
    next_status,
    secret_and_config_ids,
)
from worker.runtime.start_errors import CREATE_ERROR_PREFIX


class Reconciler:
    """Tracks the worker's tasks. Each event method returns the actions that the event causes."""

    def __init__(self, found: Mapping[str, ObservedContainer]) -> None:
        """Start from `found`, the task containers that already exist on the node, by task ID."""
        self._unclaimed_containers = dict(found)
        self._tasks: dict[str, TrackedTask] = {}
        self._status_changes: dict[str, TaskStatus] = {}
        self._assigned = Assignments()

    def assign(self, assignments: Assignments, now: datetime) -> list[TaskAction]:
        """Apply the full set of tasks: add new ones, reconcile changed ones and remove those that are absent."""
        absent = [task_id for task_id in self._tasks if task_id not in assignments.tasks]
        for task_id in absent:
            self._tasks[task_id].task = None
        moved = [task for task in assignments.tasks.values() if self._has_changed(task, assignments)]
        for task in moved:
            self._update_task(task, has_dependencies(task, assignments))
        self._assigned = assignments
        return self._reconcile([*absent, *(task.id for task in moved)], now)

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

    def _update_task(self, task: Task, complete: bool) -> None:
        known = self._tasks.get(task.id)
        if known is None:
            known = self._tasks[task.id] = TrackedTask(task, task.status, self._unclaimed_containers.pop(task.id, None))
        known.task = task
        known.complete = complete
        known.networks = tuple(a.network_id for a in task.networks_attachments)
        if task.status.state.order > known.status.state.order or _is_same_status(task.status, known.status):
            known.status = task.status
            self._status_changes.pop(task.id, None)

    def drop_orphans(self, now: datetime) -> list[TaskAction]:
        """Remove the existing containers of unassigned tasks. Call this only after a manager has confirmed the assignments."""
        for task_id, seen in self._unclaimed_containers.items():
            self._tasks[task_id] = TrackedTask(None, TaskStatus(state=TaskState.ORPHANED), seen)
        orphans, self._unclaimed_containers = list(self._unclaimed_containers), {}
        return self._reconcile(orphans, now)

    def observe(self, task_id: str, seen: ObservedContainer | None, now: datetime) -> list[TaskAction]:
        """Handle a container change, whether spontaneous or caused by an action in progress."""
        known = self._tasks.get(task_id)
        if known is None:
            self._observe_unclaimed(task_id, seen)
            return []
        if known.busy is None or known.busy.kind in (ActionKind.START, ActionKind.RENEW, ActionKind.STOP):
            known.seen = seen
        return self._reconcile([task_id], now)

    def _observe_unclaimed(self, task_id: str, seen: ObservedContainer | None) -> None:
        if seen is None:
            self._unclaimed_containers.pop(task_id, None)
        elif task_id in self._unclaimed_containers:
            self._unclaimed_containers[task_id] = seen

    def finish_action(self, done: ActionResult, now: datetime) -> list[TaskAction]:
        """Handle the result of an action."""
        task_id = done.action.task_id
        known = self._tasks[task_id]
        assert known.busy is done.action
        known.busy = None
        if done.error:
            self._fail_task(known, done, now)
        elif done.action.kind is ActionKind.REMOVE and known.task is None:
            del self._tasks[task_id]
            return []
        else:
            known.seen = _newer_observation(known.seen, done.seen)
            if done.action.task is not None:
                known.files = secret_and_config_ids(done.action.task)
        return self._reconcile([task_id], now)

    def _fail_task(self, known: TrackedTask, done: ActionResult, now: datetime) -> None:
        if known.status.state.terminal:
            return
        prepare = done.action.kind is ActionKind.PREPARE
        state = TaskState.REJECTED if prepare else TaskState.FAILED
        what = "renewing secrets and configs" if done.action.kind is ActionKind.RENEW else "starting container"
        text = done.error if prepare else f"{what} failed: {done.error.removeprefix(f'{CREATE_ERROR_PREFIX}: ')}"
        self._set_status(done.action.task_id, known, build_status(known, state, done.action.kind.value, now, text))

    def take_changes(self) -> dict[str, TaskStatus]:
        """Return the latest status of each task that has changed since the last call."""
        changed, self._status_changes = self._status_changes, {}
        return changed

    def unreported_statuses(self) -> dict[str, TaskStatus]:
        """Return the statuses that differ from those in the assignments, which the manager may not have received."""
        return {
            task_id: known.status
            for task_id, known in self._tasks.items()
            if known.task is not None and known.status != known.task.status
        }

    def __len__(self) -> int:
        """Return the number of tracked tasks, including those being removed."""
        return len(self._tasks)

    def __contains__(self, task_id: str) -> bool:
        return task_id in self._tasks

    def networks_in_use(self) -> set[str]:
        """Return the networks of all unfinished tasks, including those being removed."""
        return {network for known in self._tasks.values() if not known.is_finished for network in known.networks}

    def started_container_id(self, task_id: str) -> str | None:
        """Return the task's container ID, or None until it has started and has a log to follow."""
        known = self._tasks.get(task_id)
        seen = known.seen if known is not None else None
        return seen.container_id if seen is not None and seen.phase is not ContainerPhase.CREATED else None

    def _reconcile(self, task_ids: Iterable[str], now: datetime) -> list[TaskAction]:
        actions = []
        for task_id in task_ids:
            known = self._tasks[task_id]
            while (status := next_status(known, now)) is not None:
                self._set_status(task_id, known, status)
            if known.busy is None and (kind := next_action(known)) is not None:
                known.busy = TaskAction(
                    kind, task_id, known.task if kind in (ActionKind.PREPARE, ActionKind.RENEW) else None
                )
                actions.append(known.busy)
        return actions

    def _set_status(self, task_id: str, known: TrackedTask, status: TaskStatus) -> None:
        known.status = status
        self._status_changes[task_id] = status

    def validate(self) -> None:
        """Assert the invariants. Tests call this."""
        for task_id, known in self._tasks.items():
            assert known.busy is None or known.busy.task_id == task_id
            assert known.task is None or known.task.id == task_id
            assert known.task is None or known.status.state.order >= known.task.status.state.order


def _is_same_status(told: TaskStatus, known: TaskStatus) -> bool:
    """Return whether the manager's status equals the worker's, ignoring timestamps."""
    return msgspec.structs.replace(told, timestamp=known.timestamp, up_since=known.up_since) == known


_PHASE_ORDER = {phase: number for number, phase in enumerate(ContainerPhase)}


def _newer_observation(before: ObservedContainer | None, result: ObservedContainer | None) -> ObservedContainer | None:
    """Return the action's result, unless the same or a later phase was observed while the action ran."""
    if before is None or result is None or _PHASE_ORDER[before.phase] < _PHASE_ORDER[result.phase]:
        return result
    return before
