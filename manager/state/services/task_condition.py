"""Classifies a task's condition, for updates, service health and the import.

Under Swarm's policy, a new task's first problem is a failure. A `shoal up` service gets the chances that it would have under Docker
Compose, because killing a migration or a data conversion does more harm than waiting:

    cannot be prepared                  fails
    unhealthy, and does not listen      is left alone until the deadline
    unhealthy, but listens              fails, unless it writes to a volume: it may be loading data
    exits                               is retried under its restart policy, and fails at MAX_CONSECUTIVE_EXITS
    exits while a dependency starts     is retried, unless the dependency crashes too
    exits while its whole stack starts  is retried, because not every dependency is declared
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime, timedelta
from enum import Enum, auto

from common.clock import pending_deadline
from common.compose.names import STACK_LABEL
from common.model import EPOCH, ContainerSpec, Service, Task, TaskState
from common.reasons import PORT_WAITS, UNHEALTHY_REASONS, VOLUME_WAITS, Reason
from manager.state.services.dependencies import is_replacing_tasks, resolve_dependency
from manager.state.services.policy import is_exposed, serves_requests, service_policy
from manager.state.tasks.slots import (
    EXITED_STATES,
    has_job_mode,
    is_waiting_for_node,
    may_restart,
    should_task_run,
    timedelta_from_ns,
)
from manager.state.tasks.specs import is_rolling_back
from manager.state.tasks.task_counts import count_service_tasks, tasks_in_phase
from manager.state.volumes.volumes import find_volume_wait, pinned_volume_names, single_writer_volume
from manager.store.base import StoreView
from manager.store.indices import slot_key

MAX_CONSECUTIVE_EXITS = 3
# Assumed for a dependency that has no health check and no published port.
DEPENDENCY_STARTUP_TIME = timedelta(seconds=90)
# Applies instead during an outage, from when the dependency listens again and is idle. A database may reject its first clients.
DEPENDENCY_WARMUP_TIME = timedelta(seconds=5)
STACK_STARTUP_TIME = timedelta(seconds=30)


class TaskCondition(Enum):
    AWAITS_VOLUME = auto()  # which is moving or failing over, so no deadline runs
    AWAITS_NODE = auto()  # its node is down
    UNSCHEDULABLE = auto()
    STARTING = auto()
    RESTARTING = auto()  # in its container
    LOADING = auto()
    RUNNING = auto()
    SLOW = auto()  # unhealthy, but left alone until `slow_start_deadline`
    UNHEALTHY = auto()
    RETRIED = auto()  # it has exited, and its successor gets another chance
    EXITED = auto()
    STOPPED = auto()


def classify_task(view: StoreView, service: Service, task: Task, started_at: datetime | None = None) -> TaskCondition:
    """Return the task's condition. `started_at` is when all services of its stack were started together."""
    state = task.status.state
    if state in EXITED_STATES:
        return TaskCondition.RETRIED if _is_exit_retried(view, service, task, started_at) else TaskCondition.EXITED
    if state.terminal:
        return TaskCondition.STOPPED

    reason = find_task_reason(view, service, task)
    if reason in VOLUME_WAITS:
        return TaskCondition.AWAITS_VOLUME
    if is_waiting_for_node(task):
        return TaskCondition.AWAITS_NODE
    if state is not TaskState.RUNNING:
        is_rejected = task.status.err and state.order < TaskState.ASSIGNED.order and reason != Reason.OWNER_WAIT
        return TaskCondition.UNSCHEDULABLE if is_rejected else TaskCondition.STARTING

    if reason in UNHEALTHY_REASONS:
        return TaskCondition.SLOW if slow_start_deadline(view, service, task) else TaskCondition.UNHEALTHY
    if reason == Reason.RESTARTING:
        return TaskCondition.RESTARTING
    return TaskCondition.LOADING if reason == Reason.LOADING else TaskCondition.RUNNING


def find_task_reason(view: StoreView, service: Service, task: Task) -> str:
    """Return the reason in the task's status, unless that is stale because its node is down."""
    if not is_waiting_for_node(task):
        return task.status.reason
    volumes = pinned_volume_names(view, service, task, service.spec.task_template)
    return find_volume_wait(view, volumes) or Reason.NODE_DOWN


def find_previous_task(view: StoreView, task: Task) -> Task | None:
    others = view.find(Task, "slot", slot_key(task))
    previous = (other for other in others if not should_task_run(other) or other.id == task.replaces)
    return max(previous, key=lambda other: other.created_at, default=None)


def is_unhealthy(task: Task) -> bool:
    return task.status.state is TaskState.RUNNING and task.status.reason in UNHEALTHY_REASONS


def slow_start_deadline(view: StoreView, service: Service, task: Task) -> datetime | None:
    """Return until when a task that has not been ready yet is left alone, or None if it is not such a task, or its time is over."""
    policy = service_policy(service)
    status = task.status
    if not policy.tracks_stable_version or task.settled_at:
        return None
    if not is_unhealthy(task) and status.reason not in PORT_WAITS:
        return None
    if status.reason == Reason.PORT_TIMEOUT:
        return None  # the worker has already waited that long
    if status.reason == Reason.LISTENING_UNHEALTHY and status.stateless:
        return None
    return pending_deadline(status.timestamp, timedelta_from_ns(policy.ready_timeout), view.now)


def _is_exit_retried(view: StoreView, service: Service, task: Task, started_at: datetime | None) -> bool:
    """Return whether the update tries another task instead of counting this task's exit as a failure."""
    if task.status.reason == Reason.PREDECESSOR_FILLS_DISK:
        return True  # the updater stops that task before the next attempt
    if not service_policy(service).tracks_stable_version or service.canary_state:
        return False
    if task.status.state is TaskState.REJECTED or not may_restart(service, task):
        return False
    grace_end = started_at + STACK_STARTUP_TIME if started_at else EPOCH
    if view.now < grace_end or not _has_used_its_tries(task):
        return True

    started_at = started_at or (service.update_status and service.update_status.started_at) or EPOCH
    if task.created_at - started_at >= timedelta_from_ns(service_policy(service).ready_timeout):
        return False
    return _ExcuseSearch(view, service, started_at, grace_end).is_excused(service, task)


def _has_used_its_tries(exited: Task) -> bool:
    return exited.consecutive_restarts + 1 >= MAX_CONSECUTIVE_EXITS


class _ExcuseSearch:
    """Looks for a starting dependency that explains the exits of `service`, whose update or rollback began at `started_at`.

    A dependency that keeps exiting after `grace_end` counts only if it is itself waiting for a third service.
    """

    def __init__(self, view: StoreView, service: Service, started_at: datetime, grace_end: datetime) -> None:
        self._view = view
        self._started_at = started_at
        self._grace_end = grace_end
        self._deployed_at = (service.fallback and service.fallback.since) or started_at
        self._is_last_resort = is_rolling_back(service) and service.fallback is None
        self._crashing: set[str] = set()

    def is_excused(self, service: Service, exited: Task) -> bool:
        self._crashing.add(service.id)
        dependencies = _find_dependencies(self._view, service)
        starting = (
            each for each in dependencies if _was_starting(self._view, each, service, exited, self._deployed_at)
        )
        return not all(map(self._is_crashing, starting))

    def _is_crashing(self, dependency: Service) -> bool:
        if dependency.id in self._crashing:
            return True
        if self._has_failed_meanwhile(dependency) and not self._is_last_resort:
            return True  # the start of its restored version must not delay this service's rollback
        exited = _find_latest_exit(self._view, dependency)
        if exited is None or not _has_used_its_tries(exited) or exited.status.timestamp < self._grace_end:
            return False
        return not self.is_excused(dependency, exited)

    def _has_failed_meanwhile(self, dependency: Service) -> bool:
        status = dependency.update_status
        if status is None or not status.state.startswith("rollback") or not status.reason.task_id:
            return False
        return (status.started_at or EPOCH) > self._started_at


def _find_latest_exit(view: StoreView, service: Service) -> Task | None:
    """Return the current version's newest task if it has exited, or else the task whose exit it has followed."""
    phases = ("pending", "starting", "running", "unhealthy", "failed", "complete")
    latest = filter(None, (next(tasks_in_phase(view, service, phase), None) for phase in phases))
    newest = max(latest, key=lambda task: task.created_at, default=None)
    if newest is None or newest.status.state in EXITED_STATES:
        return newest
    return find_previous_task(view, newest) if newest.consecutive_restarts else None


def _is_update_outage(view: StoreView, service: Service) -> bool:
    """Return whether visitors have no task to go to, and a rollback would give them one."""
    if service.fallback is None or service_policy(service).update.failure_action != "rollback":
        return False
    return serves_requests(service) and not count_service_tasks(view, service).running


def _find_earlier_tasks(view: StoreView, task: Task) -> list[Task]:
    return [other for other in view.find(Task, "slot", slot_key(task)) if other.created_at < task.created_at]


def _find_dependencies(view: StoreView, service: Service) -> Iterator[Service]:
    """Yield the declared dependencies, and the stack's databases, which many projects use without `depends_on`."""
    for dependency in service.spec.depends_on:
        if dependency.condition != "completed" and (other := resolve_dependency(view, service, dependency)):
            yield other
    for other in view.find(Service, "stack", service.spec.labels.get(STACK_LABEL, "")):
        is_other_application = _image_without_digest(other) != _image_without_digest(service)
        if is_other_application and not other.spec.depends_on and single_writer_volume(view, other):
            yield other


def _image_without_digest(service: Service) -> str:
    return (service.spec.task_template.container_spec or ContainerSpec()).image.partition("@")[0]


def _was_starting(view: StoreView, dependency: Service, service: Service, task: Task, deployed_at: datetime) -> bool:
    """Return whether the dependency may not have accepted connections at some point in the life of `task`."""
    if dependency.stopped or has_job_mode(dependency):
        return False
    counts = count_service_tasks(view, dependency)
    if counts.pending or counts.starting or is_replacing_tasks(dependency):
        return True
    unhealthy = next(tasks_in_phase(view, dependency, "unhealthy"), None)
    if unhealthy and classify_task(view, dependency, unhealthy) is TaskCondition.SLOW:
        return True

    newest = next(tasks_in_phase(view, dependency, "running"), None)
    if newest and _delays_rollback(newest, service, task):
        return True
    if newest is None or newest.status.up_since is None or newest.status.up_since < deployed_at:
        return False
    # Only an update records when a slow task became healthy. In an import, that is the task's last change.
    healthy_at = newest.updated_at if dependency.import_node else newest.settled_at
    ready_at = max(newest.status.up_since, healthy_at or EPOCH)
    if _reports_readiness(dependency, newest):
        return task.created_at <= ready_at
    if _is_update_outage(view, service) and (reopened_at := _find_reopening_time(view, newest)):
        return task.created_at <= max(ready_at, reopened_at) + DEPENDENCY_WARMUP_TIME
    return task.created_at <= ready_at + DEPENDENCY_STARTUP_TIME


def _delays_rollback(dependency_task: Task, service: Service, task: Task) -> bool:
    """Return whether a restored task met a dependency that was still starting, however long ago that began."""
    report = dependency_task.status.network_use
    if not is_rolling_back(service) or service.fallback or report is None or not report.ports:
        return False
    return report.listening_since is None or task.created_at <= report.listening_since


def _find_reopening_time(view: StoreView, task: Task) -> datetime | None:
    """Return since when the task has had as many ports open as its predecessors. RabbitMQ opens its first long before its last."""
    reports = (earlier.status.network_use for earlier in _find_earlier_tasks(view, task))
    expected = max((len(report.ports) for report in reports if report), default=0)
    current = task.status.network_use
    if current is None or not expected or len(current.ports) < expected:
        return None
    return current.listening_since


def has_health_check(service: Service) -> bool:
    healthcheck = (service.spec.task_template.container_spec or ContainerSpec()).healthcheck
    return healthcheck is not None and healthcheck.test not in (None, [], ["NONE"])


def _reports_readiness(service: Service, task: Task) -> bool:
    return has_health_check(service) or (is_exposed(service.spec) and task.status.closed_ports is None)
