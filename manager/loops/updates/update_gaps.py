"""Records the ports on which a service listens, and times the gap in its replacement, so that clients stop waiting for a slow one."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from common.clock import pending_deadline
from common.compose.runtime_policy import runtime_policy
from common.model import Service, Task, TaskState
from common.model.service import UpdateGap
from common.model.task import MAX_HOLD_TIME
from manager.loops.base import Requeue, TaskEvent, classify_task_change
from manager.state.services.dependencies import is_awaited_to_complete, is_rollout_settled
from manager.state.services.holds import is_in_update_gap, reported_ports
from manager.state.tasks.default_restart import can_restart_by_default
from manager.state.tasks.slots import has_job_mode
from manager.state.tasks.task_counts import tasks_in_phase
from manager.store.base import Change, ObjectChange, PutObject, StoreView


class UpdateGapLoop:
    """Keys are service IDs."""

    name = "update gaps"
    serial = False
    kinds = (Service, TaskEvent.LIFECYCLE, TaskEvent.PROGRESS)

    def keys(self, change: ObjectChange) -> Iterable[str]:
        subject = change.object
        if not isinstance(subject, Task):
            return (subject.id,)
        return (subject.service_id,) if classify_task_change(change) in self.kinds else ()

    def start(self, view: StoreView) -> Iterable[str]:
        return [service.id for service in view.all(Service)]

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        service = view.get(Service, key)
        if service is None:
            return []

        ports = _find_listening_ports(view, service)
        version = _find_listening_version(view, service)
        if (ports, version) != (service.listening_ports, service.listening_version):
            return [PutObject(replace(service, listening_ports=ports, listening_version=version))]

        gap = service.update_gap
        if not is_in_update_gap(view, service):
            return [PutObject(replace(service, update_gap=None))] if gap else []
        if gap is None:
            return [PutObject(replace(service, update_gap=UpdateGap(since=view.now)))]
        if gap.is_overdue:
            return []
        if deadline := pending_deadline(gap.since, MAX_HOLD_TIME, view.now):
            return [Requeue(key, deadline)]
        return [PutObject(replace(service, update_gap=replace(gap, is_overdue=True)))]


def _find_listening_ports(view: StoreView, service: Service) -> tuple[int, ...]:
    """Return the ports that a healthy task reports. The recorded ones stay during an update, and while there is no report."""
    if (
        not runtime_policy(service.spec.labels).guards_updates
        or has_job_mode(service)
        or is_awaited_to_complete(view, service)
    ):
        return ()
    if service.fallback and service.fallback.renamed and not service.listening_ports:
        return _find_superseded_ports(view, service)

    task = next(tasks_in_phase(view, service, "running"), None)
    if task is None or service.fallback or not is_rollout_settled(service):
        return service.listening_ports

    if task.status.network_use is None and not task.settled_at:
        return service.listening_ports  # only a task that has passed an update had the time to listen
    return reported_ports(task)


def _find_listening_version(view: StoreView, service: Service) -> int:
    """Return the last version that has listened after its update, if the service's restarts depend on that."""
    if not can_restart_by_default(service.spec) or service.fallback or not is_rollout_settled(service):
        return service.listening_version
    task = next(tasks_in_phase(view, service, "running"), None)
    return task.spec_version.index if task and reported_ports(task) else service.listening_version


def _find_superseded_ports(view: StoreView, service: Service) -> tuple[int, ...]:
    """Return the ports of a task that a second deploy replaces. A renamed service has recorded none during its first update."""
    for task in view.find(Task, "service", service.id):
        is_working = task.status.state is TaskState.RUNNING and task.status.healthy
        if is_working and task.spec_version != service.spec_version:
            return reported_ports(task)
    return ()
