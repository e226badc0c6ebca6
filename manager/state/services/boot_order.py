"""Applies `depends_on` to the tasks that resume after a boot. manager/state/services/dependencies.py applies it to new versions.

A replacement task waits for a dependency that has no ready task and is about to get one, if a boot has interrupted either of them.
The fact is the reason in the predecessor's status. The wait ends after the service's `ready_timeout`, or if the dependency is
stopped or has failed. A completed job does not run again, so a task waits for that job's dependencies instead.

An optional dependency gets no time to recover: the wait also ends if its task is unhealthy, or its node is down.
"""

from __future__ import annotations

from datetime import datetime, timedelta

from common.clock import pending_deadline
from common.model import Node, Service, Task, TaskState
from common.model.service import Dependency
from common.reasons import BOOT_REASONS
from manager.state.services.dependencies import list_running_dependencies
from manager.state.services.policy import service_policy
from manager.state.services.task_condition import TaskCondition, classify_task, find_previous_task, is_unhealthy
from manager.state.tasks.slots import (
    awaits_dependencies,
    has_job_mode,
    is_on_lost_node,
    should_task_run,
    timedelta_from_ns,
)
from manager.state.tasks.task_counts import keeps_failing
from manager.store.base import StoreView
from manager.store.indices import task_phases

STATUS_REPORT_PERIOD = timedelta(seconds=10)  # in which a node reports the tasks that it has lost, or is marked as down
_STARTING_CONDITIONS = (
    TaskCondition.STARTING,
    TaskCondition.RESTARTING,
    TaskCondition.SLOW,
    TaskCondition.AWAITS_VOLUME,
    TaskCondition.AWAITS_NODE,
)
_PHASES_BY_CONDITION = {"started": {"starting", "running", "unhealthy"}, "healthy": {"running"}}


def find_booting_dependency(
    view: StoreView, service: Service, task: Task, *, is_new_leader: bool = False
) -> Dependency | None:
    """Return a dependency for which the held task has to wait.

    A new leader may not have heard from all nodes yet, so the statuses of their tasks may predate the boot too.
    """
    if not service.spec.depends_on:
        return None
    wait = _BootWait(view, service, task, is_new_leader)
    if wait.has_timed_out():
        return None

    for dependency, target in list_running_dependencies(view, service):
        if wait.is_awaited(target, dependency.condition, is_required=dependency.required):
            return dependency
    return None


def _find_boot_node(view: StoreView, task: Task) -> str:
    """Return the ID of the node whose boot has ended the task or its predecessor, or ""."""
    ended = task if task.status.state.terminal else find_previous_task(view, task)
    return ended.node_id if ended and ended.status.reason in BOOT_REASONS else ""


class _BootWait:
    def __init__(self, view: StoreView, service: Service, task: Task, is_new_leader: bool) -> None:
        self._view = view
        self._task = task
        self._is_new_leader = is_new_leader
        self._timeout = timedelta_from_ns(service_policy(service).ready_timeout)
        self._boot_node = _find_boot_node(view, task)

    def has_timed_out(self) -> bool:
        return not self._is_within_timeout(self._task.created_at)

    def _is_within_timeout(self, since: datetime) -> bool:
        return pending_deadline(since, self._timeout, self._view.now) is not None

    def is_awaited(self, dependency: Service, condition: str, *, is_required: bool) -> bool:
        if dependency.stopped or has_job_mode(dependency):
            return False

        is_starting = False
        for task in filter(should_task_run, self._view.find(Task, "service", dependency.id)):
            if not is_required and self._is_failing(task):
                continue
            if self._may_be_booting(task):
                is_starting = True
            elif is_on_lost_node(self._view, task):
                continue
            elif _PHASES_BY_CONDITION[condition].intersection(task_phases(task)):
                return False
            elif self._boot_node or self._is_resuming(task):
                is_starting |= self._is_starting(dependency, task)
        return is_starting

    def _is_failing(self, other: Task) -> bool:
        return is_unhealthy(other) or is_on_lost_node(self._view, other)

    def _may_be_booting(self, other: Task) -> bool:
        """Return whether the other task's status is unreliable, because its node may be part of the same reboot."""
        node = self._view.get(Node, other.node_id)
        if not self._boot_node or node is None:
            return False
        if not node.status.is_in_service:
            return self._is_within_timeout(node.updated_at)

        is_report_due = self._is_new_leader or node.id == self._boot_node
        is_unchanged = other.status.state is TaskState.RUNNING and other.updated_at < self._task.created_at
        is_recent = pending_deadline(self._task.created_at, STATUS_REPORT_PERIOD, self._view.now) is not None
        return is_report_due and is_unchanged and is_recent

    def _is_resuming(self, other: Task) -> bool:
        is_recent = other.status.state.terminal or self._is_within_timeout(other.created_at)
        return is_recent and bool(_find_boot_node(self._view, other))

    def _is_starting(self, dependency: Service, task: Task) -> bool:
        if task.status.state.terminal:
            return True  # the restart loop has yet to decide
        if awaits_dependencies(dependency) and task.spec_version == dependency.spec_version:
            return False  # its deploy is blocked
        if keeps_failing(dependency, task):
            return False
        return classify_task(self._view, dependency, task) in _STARTING_CONDITIONS
