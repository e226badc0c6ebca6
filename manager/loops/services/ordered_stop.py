"""Advances `Service.stop`, and clears it once the service's tasks have exited or the service was started again.

The task loops stop the tasks when `after` is empty. They ignore a service that is being removed, so this loop stops its tasks, and the
reaper deletes it afterward.
"""

from __future__ import annotations

from collections.abc import Iterable
from datetime import timedelta
from itertools import islice

from msgspec.structs import replace

from common.model import Node, Service, Task, TaskState
from common.model.service import StopProgress
from manager.loops.base import Requeue, TaskEvent
from manager.loops.services.stopped import stop_slots
from manager.state.services.stop_order import is_stopping, may_stop_tasks
from manager.state.tasks.slots import MAX_TASKS_PER_RECONCILE, group_by_slot, is_task_stopped
from manager.store.base import Change, ObjectChange, PutObject, StoreView


class OrderedStopLoop:
    """Keys are "service:<id>", and "after:<id>" for the services that wait for that one."""

    name = "stops"
    serial = False
    kinds = (Service, TaskEvent.LIFECYCLE, Node)

    def __init__(self) -> None:
        self._stopping: set[str] = set()  # service IDs, so that other tasks cost no key

    def keys(self, change: ObjectChange) -> Iterable[str]:
        subject = change.object
        if isinstance(subject, Task):
            return (f"service:{subject.service_id}",) if subject.service_id in self._stopping else ()

        match subject:
            case Service(id=id, stop=stop) if stop and change.after:
                self._stopping.add(id)
                return (f"service:{id}",)
            case Service(id=id) if id in self._stopping:
                self._stopping.remove(id)
                return (f"after:{id}",)
            case Node(status=status) if change.after is None or status.state == "down":
                return self._all_keys()
        return ()

    def start(self, view: StoreView) -> Iterable[str]:
        self._stopping = {service.id for service in view.all(Service) if service.stop}
        return self._all_keys()

    def _all_keys(self) -> list[str]:
        return [f"service:{id}" for id in sorted(self._stopping)]

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        kind, _, id = key.partition(":")
        services = view.find(Service, "stops_after", id) if kind == "after" else [view.get(Service, id)]
        return [change for service in services if service for change in _advance_stop(view, service)]


def _advance_stop(view: StoreView, service: Service) -> list[Change]:
    stop = _next_progress(view, service)
    if stop != service.stop:
        return [PutObject(replace(service, stop=stop))]
    if stop is None or not service.pending_delete:
        return []

    slots = [*group_by_slot(view.find(Task, "service", service.id)).values()]
    if not may_stop_tasks(service):  # a task that started now could recreate a volume that `down -v` has removed
        slots = [tasks for tasks in slots if all(task.status.state is not TaskState.RUNNING for task in tasks)]
    return [*islice(stop_slots(view, service, slots), MAX_TASKS_PER_RECONCILE)]


def _next_progress(view: StoreView, service: Service) -> StopProgress | None:
    stop = service.stop
    if stop is None or not service.stopped:
        return None
    if stop.after:
        return replace(stop, after=[id for id in stop.after if is_stopping(view.get(Service, id))])
    if all(is_task_stopped(view, task) for task in view.find(Task, "service", service.id)):
        return None
    if stop.timeout is not None and stop.kill_at is None:
        return replace(stop, kill_at=view.now + timedelta(seconds=stop.timeout))
    return stop
