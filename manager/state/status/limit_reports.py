"""Summarizes the processes that the kernel has killed for memory, and the forks that it has denied, in a service's retained tasks.

Only the current version counts, so a deploy that raises a limit clears the report.
"""

from __future__ import annotations

from datetime import datetime

import msgspec

from common.auth import caller
from common.model import Service, Task, TaskState
from common.model.task import FailedForks, MemoryConsumer, MemoryKills
from common.text.sizes import format_binary_size
from manager.state.lookup import stack_name_of
from manager.state.status.recent_restarts import RECENT_PERIOD
from manager.store.base import StoreView


class RecentMemoryKills(msgspec.Struct, frozen=True, gc=False, rename="pascal"):
    """Counts the kills in the tasks that had one within RECENT_PERIOD."""

    count: int
    last_at: datetime
    last_cause: str


def find_recent_memory_kills(view: StoreView, service: Service) -> RecentMemoryKills | None:
    records = list_recent_memory_kills(view, service)
    if not records:
        return None
    last = records[-1]
    return RecentMemoryKills(sum(each.count for each in records), last.last_at, describe_kill_cause(view, last))


def list_recent_memory_kills(view: StoreView, service: Service) -> list[MemoryKills]:
    """Return each task's record, the latest last."""
    records = []
    for task in _list_limited_tasks(view, service):
        kills = task.status.memory_kills
        if kills and kills.last_at > view.now - RECENT_PERIOD and not _is_explained_by_error(task, kills):
            records.append(kills)
    return sorted(records, key=lambda kills: kills.last_at)


def find_last_failed_forks(view: StoreView, service: Service) -> FailedForks | None:
    records = (task.status.failed_forks for task in _list_limited_tasks(view, service))
    return max(filter(None, records), key=lambda forks: forks.last_at, default=None)


def _list_limited_tasks(view: StoreView, service: Service) -> list[Task]:
    if service.stopped:
        return []
    return [task for task in view.find(Task, "limited", service.id) if task.spec_version == service.spec_version]


def _is_explained_by_error(task: Task, kills: MemoryKills) -> bool:
    """Return whether the task has failed after a single kill at its own limit, which is reported as a failure."""
    return task.status.state is TaskState.FAILED and kills.count == 1 and bool(kills.limit)


def describe_kill_count(count: int) -> str:
    return "1 process was killed for memory" if count == 1 else f"{count} processes were killed for memory"


def describe_kill_cause(view: StoreView, kills: MemoryKills) -> str:
    if kills.limit:
        return f"the limit is {format_binary_size(kills.limit)}"

    consumer = kills.largest_consumer
    if consumer is None:
        return "the node ran out"
    if not _can_caller_see(view, consumer):
        return "the node ran out, and its largest consumer was outside your stacks"
    kind = "service" if consumer.is_service else "container"
    return (
        f"the node ran out, and its largest consumer was {kind} {consumer.name} ({format_binary_size(consumer.size)})"
    )


def _can_caller_see(view: StoreView, consumer: MemoryConsumer) -> bool:
    user = caller.current_caller()
    if user.role != caller.DEPLOY:
        return True
    services = view.find(Service, "name", consumer.name) if consumer.is_service else ()
    return any(user.has_stack(stack_name_of(service)) for service in services)
