"""Computes the restart delay of a slot's next task, with exponential backoff while its tasks keep failing to start.

Many applications exit while their database is down, so the backoff starts over when a dependency recovers. Besides `depends_on`,
every service of the stack that mounts a volume counts as a dependency, because compose files often omit the key.

An exit with 0 is no failure, so it affects neither updates nor dependents. With Compose's short restart delay, it has a backoff of its
own, which is Docker's.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime, timedelta

from common.aio.backoff import backoff_delay
from common.clock import pending_deadline
from common.compose.names import STACK_LABEL
from common.model import Service, Task, TaskState
from manager.state.services.dependencies import is_replacing_tasks, resolve_dependency
from manager.state.services.health import STABLE_UPTIME
from manager.state.services.policy import service_policy
from manager.state.tasks.slots import has_job_mode, restart_delay, task_uptime, uses_compose_restart_delay
from manager.state.tasks.task_counts import keeps_failing, tasks_in_phase
from manager.store.base import StoreView

RESTARTS_BEFORE_BACKOFF = 8  # consecutive restarts before the delay starts to double
MIN_BACKOFF_BASE = timedelta(seconds=1)  # used if the configured delay is shorter
MAX_BACKOFF = timedelta(minutes=5)  # unless the configured delay is longer
MAX_UPDATE_BACKOFF = timedelta(seconds=5)  # applies instead while an update retries its new task
MAX_COMPLETION_BACKOFF = timedelta(minutes=1)
RECOVERY_DELAY_FRACTION = 0.2  # of the time since a dependency recovered, which may not accept connections immediately


def is_task_start_held(task: Task) -> bool:
    """Return whether the task is meant to run but is not yet allowed to start."""
    return task.desired_state.order <= TaskState.READY.order


def restart_due_at(view: StoreView, service: Service, task: Task) -> datetime | None:
    """Return when the restart delay of a held task expires, or None if it has expired."""
    delay = delay_before_restart(service, task.consecutive_restarts)
    if task.early_completions:
        delay = max(delay, backoff_delay(task.early_completions - 1, restart_delay(service), MAX_COMPLETION_BACKOFF))
    shortest = max(restart_delay(service), MIN_BACKOFF_BASE)
    if delay > shortest and keeps_failing(service, task) and not _is_retrying_update(service):
        for recovered_at in _dependency_recovery_times(view, service):
            limit = (task.created_at - recovered_at) * RECOVERY_DELAY_FRACTION
            delay = min(delay, max(limit, shortest))
    return pending_deadline(task.created_at, delay, view.now)


def find_delayed_dependents(view: StoreView, service_id: str) -> Iterator[Task]:
    """Yield the tasks in restart backoff whose delay depends on this service."""
    service = view.get(Service, service_id)
    if service is None:
        return
    dependents = [*view.find(Service, "depends_on", service.spec.name.lower())]
    if _may_be_database(service):
        dependents += _other_stack_services(view, service)
    for dependent in dependents:
        yield from (task for task in tasks_in_phase(view, dependent, "delayed") if keeps_failing(dependent, task))


def _dependency_recovery_times(view: StoreView, service: Service) -> Iterator[datetime]:
    """Yield when each healthy dependency last changed. Unlike `up_since`, that includes the return of its node."""
    for dependency in service.spec.depends_on:
        target = resolve_dependency(view, service, dependency)
        if target and (task := _latest_healthy_task(view, target)):
            yield task.updated_at

    for other in filter(_may_be_database, _other_stack_services(view, service)):
        task = _latest_healthy_task(view, other)
        if task and not keeps_failing(other, task):  # two crashing services would keep restarting each other
            yield task.updated_at


def _latest_healthy_task(view: StoreView, service: Service) -> Task | None:
    return next(tasks_in_phase(view, service, "running"), None)


def _other_stack_services(view: StoreView, service: Service) -> list[Service]:
    members = view.find(Service, "stack", service.spec.labels.get(STACK_LABEL, ""))
    return [member for member in members if member.id != service.id]


def _may_be_database(service: Service) -> bool:
    container = service.spec.task_template.container_spec
    if container is None or has_job_mode(service):
        return False
    return any(mount.type in ("volume", "bind") and not mount.read_only for mount in container.mounts)


def delay_before_restart(service: Service, tries: int) -> timedelta:
    """Return the delay before consecutive restart number `tries`, where 0 means the first start."""
    delay = restart_delay(service)
    if tries <= RESTARTS_BEFORE_BACKOFF:
        return delay if tries else timedelta()
    limit = MAX_UPDATE_BACKOFF if _is_retrying_update(service) else MAX_BACKOFF
    return backoff_delay(tries - RESTARTS_BEFORE_BACKOFF, max(delay, MIN_BACKOFF_BASE), limit)


def next_restart_count(service: Service, task: Task) -> int:
    """Return `consecutive_restarts` for the successor of a task that exited on its own."""
    was_stable = task.status.state is TaskState.COMPLETE or task_uptime(service, task) >= STABLE_UPTIME
    is_on_trial = _is_retrying_update(service) and task.spec_version == service.spec_version
    return 1 if was_stable and not is_on_trial else task.consecutive_restarts + 1


def next_early_completion_count(service: Service, task: Task) -> int:
    """Return `early_completions` for the successor of a task that exited on its own. A declared restart delay never grows."""
    if not uses_compose_restart_delay(service) or _is_retrying_update(service):
        return 0
    if task_uptime(service, task) >= STABLE_UPTIME:
        return 0
    if task.status.state is TaskState.COMPLETE:
        return task.early_completions + 1
    return task.early_completions


def _is_retrying_update(service: Service) -> bool:
    return is_replacing_tasks(service) and service_policy(service).tracks_stable_version and not service.canary_state
