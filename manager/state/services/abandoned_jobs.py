"""Recognizes the job of an attached one-off command that has run and ended, and that its client has not removed.

It remains only for its logs and its result. The client's absence is the only evidence, because a node can notice a lost connection
long after the command has ended.
"""

from __future__ import annotations

from datetime import timedelta

from common.model import Service, Task, TaskState
from common.model.stop_reason import StopReason
from common.one_off import ATTACHED, ONE_OFF_LABEL
from manager.state.tasks.stop_reasons import task_stop_reason
from manager.store.base import StoreView

ABANDONED_RETENTION = timedelta(days=1)


def is_abandoned_job(view: StoreView, service: Service) -> bool:
    if service.spec.labels.get(ONE_OFF_LABEL) != ATTACHED or service.salvage:  # a copy of data has no result to keep
        return False
    return any(map(_has_run_and_ended, view.find(Task, "service", service.id)))


def _has_run_and_ended(task: Task) -> bool:
    has_ended = task.status.state in (TaskState.COMPLETE, TaskState.FAILED)
    return has_ended and task_stop_reason(task) != StopReason.START_FAILED
