"""Stops the tasks of a stopped service.

The tasks stay in their slots' history, so that their logs and files remain available, and their successors can inherit the files.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from common.model import Service, Task, TaskState, Version
from common.model.stop_reason import StopReason
from common.reasons import Reason
from manager.state.tasks.slots import (
    group_by_slot,
    is_slot_finished,
    is_task_stopped,
    remove_task,
    should_task_run,
    shut_down_task,
)
from manager.state.tasks.specs import task_spec
from manager.store.base import Change, PutObject, StoreView

_DISREGARDED = Version(index=-1)


def stop_slots(view: StoreView, service: Service, slots: Iterable[list[Task]]) -> Iterator[Change]:
    """Stop all slots concurrently or, for a one-by-one service, the highest one once the previous one has stopped."""
    for tasks in sorted(slots, key=lambda tasks: tasks[0].slot, reverse=True):
        yield from stop_slot(view, service, tasks)
        if service.spec.one_by_one and not all(is_task_stopped(view, task) for task in tasks):
            return


def stop_slot(view: StoreView, service: Service, tasks: list[Task]) -> Iterator[Change]:
    """Stop a slot, whose tasks are sorted oldest first. A slot that has already finished runs again when the service starts."""
    live = [task for task in tasks if should_task_run(task)]
    reason = StopReason.SERVICE_REMOVED if service.pending_delete else StopReason.SERVICE_STOPPED
    for task in live:
        is_assigned = task.status.state.order >= TaskState.ASSIGNED.order
        yield shut_down_task(task, reason) if is_assigned else remove_task(task, reason)

    if not live and tasks and not is_disregarded(tasks[-1]) and is_slot_finished(service, tasks):
        yield PutObject(disregard_finished_task(view, tasks[-1]))


def disregard_finished_task(view: StoreView, task: Task) -> Task:
    """Return the task with an invalid spec version, so that its slot no longer counts as finished."""
    return replace(task, spec=task_spec(view, task), spec_version=_DISREGARDED)


def is_disregarded(task: Task) -> bool:
    return task.spec_version == _DISREGARDED


def has_exited(view: StoreView, service: Service) -> bool:
    """Return whether all of the service's tasks have ended on their own and for good, even if it was stopped afterward."""
    if service.spec.schedule:
        return False
    slots = group_by_slot(view.find(Task, "service", service.id)).values()
    return bool(slots) and all(_has_slot_exited(service, tasks) for tasks in slots)


def _has_slot_exited(service: Service, tasks: list[Task]) -> bool:
    if tasks[-1].status.reason == Reason.STOPPED_BY_USER:
        return False
    return is_disregarded(tasks[-1]) or is_slot_finished(service, tasks)
