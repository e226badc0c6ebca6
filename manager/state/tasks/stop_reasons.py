"""Reads why tasks were stopped. A manager records its reason on the task, and a worker in the task's status."""

from __future__ import annotations

from common.model import Task, TaskState, TaskStatus
from common.model.stop_reason import StopReason
from common.reasons import Reason

_BY_STATUS_REASON: dict[str, StopReason] = {
    Reason.UNHEALTHY: StopReason.UNHEALTHY,
    Reason.NODE_SHUT_DOWN: StopReason.NODE_SHUTDOWN,
    Reason.STOPPED_BY_USER: StopReason.CONTAINER_STOPPED,
}
_BY_STATE = {
    TaskState.SHUTDOWN: StopReason.UNKNOWN,
    TaskState.REJECTED: StopReason.REJECTED,
    TaskState.ORPHANED: StopReason.ORPHANED,
}


def task_stop_reason(task: Task) -> str:
    """Return the first reason that was recorded, or "" if the task was not stopped, or only by an earlier release."""
    return task.stop_reason or task.status.stop_reason


def reason_for_ended_task(status: TaskStatus) -> str:
    """Return why a task reached a terminal state that no manager requested. It is inferred if the status has none."""
    if status.stop_reason:
        return status.stop_reason
    inferred = _BY_STATUS_REASON.get(status.reason) or _BY_STATE.get(status.state, StopReason.EXITED)
    return inferred.value
