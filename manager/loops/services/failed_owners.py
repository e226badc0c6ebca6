"""Finds the failed owner for which a sharer's update would wait forever. dependencies.py rolls that update back.

An owner that is being updated rolls back its group itself. A new or unchanged one has no update that could fail.
"""

from __future__ import annotations

from datetime import datetime

from common.clock import pending_deadline
from common.compose.service_names import compose_service_key
from common.model import EPOCH, Service, Task
from common.reasons import Reason
from manager.loops.updates.rollout import LAST_RESORT_TIMEOUT
from manager.state.services.dependencies import has_failed_condition, is_replacing_tasks
from manager.state.services.policy import service_policy
from manager.state.services.task_condition import TaskCondition, classify_task
from manager.state.tasks.canary import is_update_paused
from manager.state.tasks.sidecars import list_owners, list_reachable_services
from manager.state.tasks.task_counts import keeps_completing, tasks_in_phase
from manager.store.base import StoreView


def describe_owner_failure(view: StoreView, sharer: Service) -> str:
    """Return why the sharer's update must be rolled back, or "" if it continues."""
    for owner in _list_watched_owners(view, sharer):
        if _has_failed(view, owner, _deployed_at(sharer)):
            key = compose_service_key(owner.spec.name, owner.spec.labels)
            error = _format_last_error(view, owner)
            return f"update rolled back because {key}, whose namespace it shares, failed{error}"
    return ""


def find_owner_deadline(view: StoreView, sharer: Service) -> datetime | None:
    """Return when an owner that no node accepts will count as failed."""
    tasks = filter(None, (_find_unschedulable_task(view, owner) for owner in _list_watched_owners(view, sharer)))
    deadlines = (_scheduling_deadline(view, task, _deployed_at(sharer)) for task in tasks)
    return min(filter(None, deadlines), default=None)


def _list_watched_owners(view: StoreView, sharer: Service) -> list[Service]:
    """Return the direct and indirect owners whose failure would roll back the sharer's update."""
    status = sharer.update_status
    if sharer.stopped or sharer.fallback is None or status is None or status.state != "updating":
        return []
    if service_policy(sharer).update.failure_action != "rollback":
        return []

    owners = list_reachable_services(view, [sharer], list_owners)
    return [each for each in owners if not (each.stopped or is_update_paused(each) or is_replacing_tasks(each))]


def _deployed_at(sharer: Service) -> datetime:
    return (sharer.fallback and sharer.fallback.since) or EPOCH


def _has_failed(view: StoreView, owner: Service, deployed_at: datetime) -> bool:
    if unschedulable := _find_unschedulable_task(view, owner):
        return _scheduling_deadline(view, unschedulable, deployed_at) is None

    retry = next(tasks_in_phase(view, owner, "delayed"), None)
    if retry and retry.created_at < deployed_at:
        return False  # it has not been tried since the deploy, and the cause may have been fixed
    if retry and keeps_completing(retry):
        return True
    return has_failed_condition(view, owner, "healthy")


def _find_unschedulable_task(view: StoreView, owner: Service) -> Task | None:
    task = next(tasks_in_phase(view, owner, "pending"), None)
    if task is None or task.status.reason == Reason.NODES_CUT_OFF:
        return None
    return task if classify_task(view, owner, task) is TaskCondition.UNSCHEDULABLE else None


def _scheduling_deadline(view: StoreView, task: Task, deployed_at: datetime) -> datetime | None:
    return pending_deadline(max(task.created_at, deployed_at), LAST_RESORT_TIMEOUT, view.now)


def _format_last_error(view: StoreView, owner: Service) -> str:
    latest = (next(tasks_in_phase(view, owner, phase), None) for phase in ("unhealthy", "failed"))
    errors = (task.status.err for task in (_find_unschedulable_task(view, owner), *latest) if task)
    return next((f": {error}" for error in errors if error), "")
