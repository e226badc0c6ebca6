"""Recognizes the job of a one-off command that was stopped because it lost its client. It remains only for its logs."""

from __future__ import annotations

from datetime import timedelta

from common.model import Service, Task
from common.model.stop_reason import StopReason
from common.one_off import ATTACHED, ONE_OFF_LABEL
from manager.state.tasks.stop_reasons import task_stop_reason
from manager.store.base import StoreView

ABANDONED_RETENTION = timedelta(days=1)


def is_abandoned_job(view: StoreView, service: Service) -> bool:
    if service.spec.labels.get(ONE_OFF_LABEL) != ATTACHED:
        return False
    return any(map(_has_lost_client, view.find(Task, "service", service.id)))


def _has_lost_client(task: Task) -> bool:
    return task.status.state.terminal and task_stop_reason(task) == StopReason.CLIENT_DISCONNECTED
