"""Recognizes the tasks that have ended for good, also after their service was stopped."""

from __future__ import annotations

from msgspec.structs import replace

from common.model import Service, Task, TaskState, Version
from common.reasons import Reason
from manager.state.tasks.slots import group_by_slot, is_slot_finished
from manager.state.tasks.specs import task_spec
from manager.store.base import StoreView

_DISREGARDED = Version(index=-1)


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


def has_failed_slot(view: StoreView, service: Service) -> bool:
    slots = group_by_slot(view.find(Task, "service", service.id)).values()
    return any(tasks[-1].status.state in (TaskState.FAILED, TaskState.REJECTED) for tasks in slots)


def _has_slot_exited(service: Service, tasks: list[Task]) -> bool:
    if tasks[-1].status.reason == Reason.STOPPED_BY_USER:
        return False
    return is_disregarded(tasks[-1]) or is_slot_finished(service, tasks)
