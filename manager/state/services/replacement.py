"""Detects the gap between a planned stop of a task and its replacement, during which the proxy holds requests."""

from __future__ import annotations

from common.model import Service, Task, TaskState
from common.reasons import Reason
from manager.state.tasks.canary import is_update_paused
from manager.state.tasks.slots import group_by_slot, is_task_stopped, should_task_run
from manager.state.volumes.volumes import find_volume_placement, pinned_volume_names
from manager.store.base import StoreView


def is_replacing_task(view: StoreView, service: Service) -> bool:
    """Return whether a task is about to take over in a stop-first update, a drain, a volume move or a manual restart.

    This is false after a crash, because the next task is likely to crash too.
    """
    slots = group_by_slot(view.find(Task, "service", service.id)).values()
    return not service.stopped and any(_is_slot_in_handover(view, service, tasks) for tasks in slots)


def _is_slot_in_handover(view: StoreView, service: Service, tasks: list[Task]) -> bool:
    *earlier, newest = tasks
    status = newest.status
    if not should_task_run(newest):  # a later commit creates the successor
        return newest.desired_state is TaskState.SHUTDOWN and not is_task_stopped(view, newest)
    if status.state.order >= TaskState.RUNNING.order:
        return status.reason == Reason.RESTARTING
    if not earlier or newest.consecutive_restarts:
        return False
    # A scheduling error is temporary if the predecessor or a move still holds a port, a reservation or a volume.
    return (
        not status.err
        or not all(is_task_stopped(view, task) for task in earlier)
        or _is_updating(service)
        or _is_volume_moving(view, service, newest)
    )


def _is_updating(service: Service) -> bool:
    update = service.update_status
    return update is not None and update.completed_at is None and not is_update_paused(service)


def _is_volume_moving(view: StoreView, service: Service, task: Task) -> bool:
    names = pinned_volume_names(view, service, task, service.spec.task_template)
    return any(placement.move_target for name in names if (placement := find_volume_placement(view, name)))
