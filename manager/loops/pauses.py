"""How long a slot waits for its next task: the restart policy's delay, and longer and longer while no task of it gets up."""

from __future__ import annotations

from datetime import datetime, timedelta

from common.backoff import backoff_delay
from common.model import Service, Task, TaskState
from manager.state.health import STABLE_UPTIME
from manager.state.slots import restart_delay, task_uptime

RESTARTS_BEFORE_BACKOFF = (
    8  # restarts in a row after the delay as given; each further one waits twice as long as the one before
)
MIN_BACKOFF_BASE = timedelta(seconds=1)  # what is doubled where the given delay is shorter
MAX_BACKOFF = timedelta(minutes=5)  # unless the given delay is longer
MAX_CLOCK_SKEW = timedelta(minutes=1)  # by which clocks may differ


def is_held(task: Task) -> bool:
    """Wanted, but not let run yet."""
    return task.desired_state.order <= TaskState.READY.order


def pending_deadline(since: datetime, pause: timedelta, now: datetime) -> datetime | None:
    """When a pause that began at `since` is over; None where it is. So it is if it began in the future: a clock was wrong then, this
    manager's or a node's, and nobody is to wait until it is right."""
    end = since + pause
    return end if now < end and since <= now + MAX_CLOCK_SKEW else None


def restart_due_at(service: Service, task: Task, now: datetime) -> datetime | None:
    """When a held task may run, as far as its slot's delay is concerned; None where that is over."""
    return pending_deadline(task.created_at, delay_before_restart(service, task.tries), now)


def delay_before_restart(service: Service, tries: int) -> timedelta:
    """The delay before the restart that is number `tries` in a row; 0: no restart."""
    delay = restart_delay(service)
    if tries <= RESTARTS_BEFORE_BACKOFF:
        return delay if tries else timedelta()
    return backoff_delay(tries - RESTARTS_BEFORE_BACKOFF, max(delay, MIN_BACKOFF_BASE), MAX_BACKOFF)


def next_restart_count(service: Service, task: Task) -> int:
    """`tries` of the successor of a task that ended by itself."""
    got_up = task.status.state is TaskState.COMPLETE or task_uptime(service, task) >= STABLE_UPTIME
    return 1 if got_up else task.tries + 1
