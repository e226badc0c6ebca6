"""Records the ports on which a service listens, and times the gap in its replacement, so that clients stop waiting for a slow one."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from common.clock import pending_deadline
from common.compose.runtime_policy import runtime_policy
from common.model import Service, Task, TaskState
from common.model.service import UpdateGap
from common.model.task import MAX_HOLD_TIME, UNIX_SOCKET_PORT, NetworkUse
from manager.loops.base import Requeue, TaskEvent, classify_task_change
from manager.state.dependencies import is_awaited_to_complete, is_rollout_settled
from manager.state.holds import is_in_update_gap
from manager.state.slots import is_job
from manager.state.specs import route_ports
from manager.state.task_condition import has_health_check
from manager.state.task_counts import tasks_in_phase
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
        if ports != service.listening_ports:
            return [PutObject(replace(service, listening_ports=ports))]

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
        or is_job(service)
        or is_awaited_to_complete(view, service)
    ):
        return ()
    if _is_ready_by_old_ports(service) and _is_restoring_version_without_ports(view, service):
        return ()
    task = next(tasks_in_phase(view, service, "running"), None)
    if task is None or service.fallback or not is_rollout_settled(service):
        return service.listening_ports

    if task.status.network_use is None and not task.settled_at:
        return service.listening_ports  # only a task that has passed an update had the time to listen
    return _reported_ports(task)


def _is_ready_by_old_ports(service: Service) -> bool:
    """Return whether the recorded ports decide when a new task is ready. Otherwise, they only make its clients wait."""
    return not has_health_check(service) and not route_ports(service.spec)


def _is_restoring_version_without_ports(view: StoreView, service: Service) -> bool:
    """Return whether a rollback returns to a version that ran before the service first listened, so it will open no port."""
    version = service.spec_version.index
    if is_rollout_settled(service) or version > max(service.past_templates, default=0):
        return False
    earlier = [task for task in view.find(Task, "service", service.id) if task.spec_version.index <= version]
    has_run = any(task.status.up_since and task.status.state is TaskState.SHUTDOWN for task in earlier)
    return has_run and not any(map(_reported_ports, earlier))


def _reported_ports(task: Task) -> tuple[int, ...]:
    report = task.status.network_use or NetworkUse()
    return (UNIX_SOCKET_PORT, *report.ports) if report.socket_mounts else report.ports
