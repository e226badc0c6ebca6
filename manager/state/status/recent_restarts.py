"""Finds a service's recent restarts after failures, and slow crash loops, in the retained tasks of its current version.

`assess_health` forgets a failure once the next task has run for STABLE_UPTIME, because deploys wait on it. An application that
exits after every 20 seconds therefore looks healthy there most of the time.
"""

from __future__ import annotations

from datetime import datetime, timedelta
from itertools import islice, pairwise

import msgspec

from common.model import Service, Task, TaskState
from common.reasons import Reason
from manager.state.services.health import STABLE_UPTIME, UNKNOWN_REASON
from manager.state.tasks.slots import has_job_mode, should_task_run, task_uptime
from manager.state.tasks.task_counts import tasks_in_phase
from manager.store.base import StoreView
from manager.store.indices import slot_key

RECENT_PERIOD = timedelta(hours=24)
CRASH_LOOP_LENGTH = 3  # consecutive failures in one slot
MAX_CRASH_LOOP_UPTIME = timedelta(minutes=10)  # a task that ran for longer was not part of a loop
RECOVERY_FACTOR = 2  # a loop ends when a task has run this many times as long as its predecessors
_MAX_SAMPLED_FAILURES = 20  # bounds the work for large services


class RecentRestarts(msgspec.Struct, frozen=True, gc=False, rename="pascal"):
    """Summarizes the restarts within RECENT_PERIOD. `count` is a lower bound if `truncated` is set."""

    count: int
    truncated: bool
    last_at: datetime
    last_error: str
    crash_loop: bool


def find_recent_restarts(view: StoreView, service: Service) -> RecentRestarts | None:
    if service.stopped or has_job_mode(service):
        return None
    since = view.now - RECENT_PERIOD
    sample = [*islice(tasks_in_phase(view, service, "failed"), _MAX_SAMPLED_FAILURES)]
    recent = [task for task in sample if task.status.timestamp > since]
    slots = [_slot_history(view, service, key) for key in dict.fromkeys(map(slot_key, recent))]
    failures = [
        task
        for tasks in slots
        for task, successor in pairwise(tasks)
        if _is_restart(task, successor) and task.status.timestamp > since
    ]
    if not failures:
        return None

    last = max(failures, key=lambda task: task.status.timestamp)
    has_pruned_failures = any(oldest.consecutive_restarts and oldest.created_at > since for oldest, *_ in slots)
    return RecentRestarts(
        count=len(failures),
        truncated=has_pruned_failures or len(recent) == _MAX_SAMPLED_FAILURES,
        last_at=last.status.timestamp,
        last_error=last.status.err or UNKNOWN_REASON,
        crash_loop=any(_is_in_slow_crash_loop(service, tasks, view.now) for tasks in slots),
    )


def _slot_history(view: StoreView, service: Service, key: str) -> list[Task]:
    tasks = (task for task in view.find(Task, "slot", key) if task.spec_version == service.spec_version)
    return sorted(tasks, key=lambda task: task.created_at)


def _is_restart(task: Task, successor: Task) -> bool:
    return task.status.state is TaskState.FAILED and successor.consecutive_restarts > 0


def _is_in_slow_crash_loop(service: Service, tasks: list[Task], now: datetime) -> bool:
    """Return whether the slot's last tasks all failed, and the current one has not clearly outlived them."""
    *failed, current = tasks[-CRASH_LOOP_LENGTH - 1 :]
    if len(failed) < CRASH_LOOP_LENGTH or not should_task_run(current):
        return False
    if not all(_is_restart(task, successor) for task, successor in pairwise([*failed, current])):
        return False
    if any(task.status.reason in (Reason.NODE_FAILED, Reason.CONTAINER_LOST) for task in failed):
        return False  # the application did not exit

    uptimes = sorted(task_uptime(service, task) for task in failed)
    median = uptimes[len(uptimes) // 2]
    if median < STABLE_UPTIME or uptimes[-1] > MAX_CRASH_LOOP_UPTIME:
        return False  # `assess_health` reports quick retries for as long as they last
    return now - (current.status.up_since or now) < RECOVERY_FACTOR * median
