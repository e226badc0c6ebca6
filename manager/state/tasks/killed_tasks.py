"""Finds the replaced tasks that did not exit by themselves, so that a deploy can name them."""

from __future__ import annotations

from datetime import datetime

from common.compose.runtime_policy import runtime_policy
from common.model import Service, Task
from common.model.finishing import grace_period
from common.model.stop_reason import StopReason
from manager.state.tasks.specs import task_spec
from manager.store.base import StoreView


def list_killed_tasks(view: StoreView, service: Service, since: datetime) -> list[Task]:
    """Return the tasks that an update or its rollback has had killed since that time."""
    started_at = service.update_status.started_at if service.update_status else None
    if started_at is None or started_at < since:
        return []
    tasks = view.find(Task, "service", service.id)
    return [task for task in tasks if was_killed_by_update(view, task) and task.status.timestamp >= since]


def was_killed_by_update(view: StoreView, task: Task) -> bool:
    """Return whether a task of a `shoal up` service on a server may have lost work. One that never came up had none."""
    if not task.status.state.terminal or not (task.status.was_killed or task.displaced):
        return False
    if task.stop_reason not in (StopReason.UPDATE, StopReason.ROLLBACK) or task.status.up_since is None:
        return False

    service = view.get(Service, task.service_id)
    policy = runtime_policy(service.spec.labels if service else None)
    return policy.guards_updates and not policy.skips_draining and bool(grace_period(task_spec(view, task)))
