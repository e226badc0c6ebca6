"""Computes the restart delay of a slot's next task, with exponential backoff while its tasks keep failing to start."""

from __future__ import annotations

from datetime import datetime, timedelta

from common.aio.backoff import backoff_delay
from common.clock import pending_deadline
from common.model import Service, Task, TaskState
from manager.state.dependencies import is_replacing_tasks
from manager.state.health import STABLE_UPTIME
from manager.state.policy import service_policy
from manager.state.slots import restart_delay, task_uptime

RESTARTS_BEFORE_BACKOFF = 8  # consecutive restarts before the delay starts to double
MIN_BACKOFF_BASE = timedelta(seconds=1)  # used if the configured delay is shorter
MAX_BACKOFF = timedelta(minutes=5)  # unless the configured delay is longer
MAX_UPDATE_BACKOFF = timedelta(seconds=5)  # applies instead while an update retries its new task


def is_task_start_held(task: Task) -> bool:
    """Return whether the task is meant to run but is not yet allowed to start."""
    return task.desired_state.order <= TaskState.READY.order


def restart_due_at(service: Service, task: Task, now: datetime) -> datetime | None:
    """Return when the restart delay of a held task expires, or None if it has expired."""
    return pending_deadline(task.created_at, delay_before_restart(service, task.consecutive_restarts), now)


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


def _is_retrying_update(service: Service) -> bool:
    return is_replacing_tasks(service) and service_policy(service).tracks_stable_version and not service.canary_state
