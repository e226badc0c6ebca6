"""Decides whether a problem of a new task fails its update.

Under Swarm's policy, the first one does. A `shoal up` service gets the chances that it would have under Docker Compose, because killing a
migration or a data conversion does more harm than waiting:

    cannot be prepared                  fails
    unhealthy, and does not listen      is left alone until the deadline
    unhealthy, but listens              fails, unless it writes to a volume: it may be loading data
    exits                               is retried under its restart policy, and fails at MAX_CONSECUTIVE_EXITS
    exits while a dependency starts     is retried
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime, timedelta

from common.clock import pending_deadline
from common.compose.names import STACK_LABEL
from common.model import EPOCH, ContainerSpec, Service, Task, TaskState
from common.model.task import LISTENING_UNHEALTHY_MESSAGE, PORT_TIMEOUT_ERROR, PORT_WAIT_MESSAGE, UNHEALTHY_ERROR
from manager.state.dependencies import is_replacing_tasks, resolve_dependency
from manager.state.policy import is_exposed, service_policy
from manager.state.slots import is_job, may_restart, timedelta_from_ns
from manager.state.task_counts import count_service_tasks, tasks_in_phase
from manager.state.volumes import single_writer_volume
from manager.store.base import StoreView

MAX_CONSECUTIVE_EXITS = 3
# Assumed for a dependency that has no health check and no published port.
DEPENDENCY_STARTUP_TIME = timedelta(seconds=90)


def is_unhealthy(task: Task) -> bool:
    return task.status.state is TaskState.RUNNING and UNHEALTHY_ERROR in task.status.err


def slow_start_deadline(view: StoreView, service: Service, task: Task) -> datetime | None:
    """Return until when a task that has not been ready yet is left alone, or None if it is not such a task, or its time is over."""
    policy = service_policy(service)
    status = task.status
    if not policy.tracks_stable_version or task.settled_at:
        return None
    if not is_unhealthy(task) and not status.message.startswith(PORT_WAIT_MESSAGE):
        return None
    if PORT_TIMEOUT_ERROR in status.err:
        return None  # the worker has already waited that long
    if status.message == LISTENING_UNHEALTHY_MESSAGE and status.stateless:
        return None
    return pending_deadline(status.timestamp, timedelta_from_ns(policy.ready_timeout), view.now)


def is_exit_retried(view: StoreView, service: Service, task: Task) -> bool:
    """Return whether the update tries another task instead of counting this task's exit as a failure."""
    if not service_policy(service).tracks_stable_version or service.canary_state:
        return False
    if task.status.state is TaskState.REJECTED or not may_restart(service, task):
        return False
    if task.consecutive_restarts + 1 < MAX_CONSECUTIVE_EXITS:
        return True

    started_at = (service.update_status and service.update_status.started_at) or EPOCH
    if task.created_at - started_at >= timedelta_from_ns(service_policy(service).ready_timeout):
        return False
    deployed_at = (service.fallback and service.fallback.since) or started_at
    return any(_was_starting(view, other, task, deployed_at) for other in _find_dependencies(view, service))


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


def _was_starting(view: StoreView, dependency: Service, task: Task, deployed_at: datetime) -> bool:
    """Return whether the dependency may not have accepted connections at some point in the life of `task`."""
    if dependency.stopped or is_job(dependency):
        return False
    counts = count_service_tasks(view, dependency)
    if counts.pending or counts.starting or is_replacing_tasks(dependency):
        return True

    newest = next(tasks_in_phase(view, dependency, "running"), None)
    if newest is None or newest.status.up_since is None or newest.status.up_since < deployed_at:
        return False
    ready_at = max(newest.status.up_since, newest.settled_at or EPOCH)
    if not _reports_readiness(dependency, newest):
        ready_at += DEPENDENCY_STARTUP_TIME
    return task.created_at <= ready_at


def _reports_readiness(service: Service, task: Task) -> bool:
    healthcheck = (service.spec.task_template.container_spec or ContainerSpec()).healthcheck
    has_health_check = healthcheck is not None and healthcheck.test not in (None, [], ["NONE"])
    return has_health_check or (is_exposed(service.spec) and task.status.closed_ports is None)
