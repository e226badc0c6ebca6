"""Stops the tasks of a stopped service.

The tasks stay in their slots' history, so that their logs and files remain available, and their successors can inherit the files.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from common.model import Service, Task, TaskState
from common.model.stop_reason import StopReason
from manager.state.tasks.finished import disregard_finished_task, is_disregarded
from manager.state.tasks.slots import (
    is_slot_finished,
    is_task_stopped,
    remove_task,
    should_task_run,
    shut_down_task,
)
from manager.store.base import Change, PutObject, StoreView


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
