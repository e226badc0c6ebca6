"""Removes the jobs of one-off commands that their clients did not remove."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime, timedelta

from common.model import Service, Task
from common.one_off import ATTACHED, COPIES_FILES_LABEL, ONE_OFF_LABEL
from manager.loops.base import Requeue, TaskEvent
from manager.loops.tasks.reaper import service_removal_changes
from manager.state.services.abandoned_jobs import ABANDONED_RETENTION, is_abandoned_job
from manager.state.tasks.slots import task_lifecycle_changed
from manager.store.base import Change, ObjectChange, StoreView

ATTACHED_RETENTION = timedelta(seconds=10)  # lets a client read why its task failed
DETACHED_RETENTION = timedelta(hours=1)  # lets a user read the logs
DOWNLOAD_RETENTION = timedelta(days=1)  # lets a client download the command's files, or a user after a failure
SCHEDULING_TIMEOUT = timedelta(hours=1)


class OneOffGarbageCollector:
    """Keys are service IDs."""

    name = "one-offs"
    serial = False
    kinds = (Service, TaskEvent.LIFECYCLE)

    def keys(self, change: ObjectChange) -> Iterable[str]:
        subject = change.object
        if isinstance(subject, Task):
            return (subject.service_id,) if subject.job_iteration is not None and task_lifecycle_changed(change) else ()
        return (subject.id,) if isinstance(subject, Service) and ONE_OFF_LABEL in subject.spec.labels else ()

    def start(self, view: StoreView) -> Iterable[str]:
        return [service.id for service in view.all(Service) if ONE_OFF_LABEL in service.spec.labels]

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        service = view.get(Service, key)
        if service is None or service.pending_delete or ONE_OFF_LABEL not in service.spec.labels:
            return []
        if (expiry := _find_expiry(view, service)) is None:
            return []
        return [Requeue(key, expiry)] if view.now < expiry else [*service_removal_changes(view, service)]


def _find_expiry(view: StoreView, service: Service) -> datetime | None:
    """Return when the job is due for removal, or None while a node is responsible for its task."""
    tasks = view.find(Task, "service", service.id)
    active = [task for task in tasks if not task.status.state.terminal]
    if any(task.node_id for task in active):
        return None
    if service.stopped:
        return view.now
    if active or not tasks:
        return service.created_at + SCHEDULING_TIMEOUT
    return max(task.updated_at for task in tasks) + _retention(view, service)


def _retention(view: StoreView, service: Service) -> timedelta:
    container = service.spec.task_template.container_spec
    if container and COPIES_FILES_LABEL in container.labels:
        return DOWNLOAD_RETENTION
    if is_abandoned_job(view, service):
        return ABANDONED_RETENTION
    return ATTACHED_RETENTION if service.spec.labels[ONE_OFF_LABEL] == ATTACHED else DETACHED_RETENTION
