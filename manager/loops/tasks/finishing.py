"""Gives replaced tasks time for their requests, and ends the finishing tasks that have to go (manager/state/services/finishing.py)."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from common.model import EPOCH, Node, Service, Task, TaskState
from common.model.task import has_time_for_requests
from common.version import is_older_version
from manager.loops.base import Requeue
from manager.scheduling.scheduler.pending import awaits_scheduling
from manager.scheduling.scheduler.usage import NO_RESERVATION, port_keys, task_reservation
from manager.state.cluster_version import get_node_version
from manager.state.services.finishing import (
    is_stopping_after_replacement,
    may_keep_requests,
    plan_request_deadlines,
    select_displaced_tasks,
)
from manager.state.tasks.slots import should_task_run
from manager.state.tasks.specs import task_spec
from manager.store.base import Change, ObjectChange, PutObject, StoreView
from manager.store.indices import slot_key

_FIRST_VERSION = "0.9.0.dev0"  # whose proxies close streams; through an earlier one, a WebSocket would hold the task
_UNSCHEDULABLE = "unschedulable"


class FinishingTaskLoop:
    """Keys are "slot:<slot key>", "service:<id>" and "unschedulable", which means that a task has found no node."""

    name = "finishing"
    serial = False
    kinds = (Task, Service, Node)

    def __init__(self) -> None:
        self._older_nodes: set[str] = set()
        self._stopping: dict[str, dict[str, str]] = {}  # service ID → ID of a replaced, running task → slot key

    def keys(self, change: ObjectChange) -> Iterable[str]:
        subject = change.object
        if isinstance(subject, Node):
            self._track_node(subject, exists=change.after is not None)
            return ()
        if not isinstance(subject, Task):
            return (f"service:{subject.id}",) if subject.id in self._stopping else ()

        self._track_task(subject, exists=change.after is not None)
        if self._stopping and subject.status.err and awaits_scheduling(subject):
            return (_UNSCHEDULABLE,)
        return (f"slot:{slot_key(subject)}",) if subject.service_id in self._stopping else ()

    def start(self, view: StoreView) -> Iterable[str]:
        self._older_nodes.clear()
        self._stopping.clear()
        for node in view.all(Node):
            self._track_node(node, exists=True)
        for task in view.all(Task):
            self._track_task(task, exists=True)
        return [f"service:{id}" for id in self._stopping]

    def _track_node(self, node: Node, *, exists: bool) -> None:
        if exists and is_older_version(get_node_version(node), _FIRST_VERSION):
            self._older_nodes.add(node.id)
        else:
            self._older_nodes.discard(node.id)

    def _track_task(self, task: Task, *, exists: bool) -> None:
        if exists and task.status.state is TaskState.RUNNING and not should_task_run(task):
            self._stopping.setdefault(task.service_id, {})[task.id] = slot_key(task)
        elif tasks := self._stopping.get(task.service_id):
            tasks.pop(task.id, None)
            if not tasks:
                del self._stopping[task.service_id]

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        kind, _, id = key.partition(":")
        if kind == "slot":
            return [*self._reconcile_slot(view, id)]
        services = [*self._stopping] if key == _UNSCHEDULABLE else [id]
        slots = dict.fromkeys(slot for each in services for slot in self._stopping.get(each, {}).values())
        return [change for slot in slots for change in self._reconcile_slot(view, slot)]

    def _reconcile_slot(self, view: StoreView, slot: str) -> Iterator[Change]:
        tasks = view.find(Task, "slot", slot)
        stopping = [task for task in tasks if is_stopping_after_replacement(view, task)]
        if not stopping:
            return
        service = view.get(Service, stopping[0].service_id)
        displaced = select_displaced_tasks(view, service, tasks) if service else []

        for task in stopping:
            if has_time_for_requests(task):
                if service is None or task in displaced or _must_make_room(view, service, task):
                    yield PutObject(_without_time_for_requests(task))
            elif task in displaced:
                yield PutObject(replace(task, displaced=True))
            elif service and task.request_deadlines is None and not self._older_nodes:
                yield from _grant_time_for_requests(view, service, task)


def _grant_time_for_requests(view: StoreView, service: Service, task: Task) -> Iterator[Change]:
    if deadlines := plan_request_deadlines(view, service, task):
        yield PutObject(replace(task, request_deadlines=deadlines))


def _without_time_for_requests(task: Task) -> Task:
    assert task.request_deadlines is not None
    return replace(task, request_deadlines=replace(task.request_deadlines, requests=EPOCH))


def _must_make_room(view: StoreView, service: Service, task: Task) -> bool:
    if not may_keep_requests(view, service, task):
        return True
    template = task_spec(view, task)
    has_limit = bool(template and template.placement and template.placement.max_replicas)
    has_reservation = task_reservation(template) != NO_RESERVATION
    if not (has_limit or has_reservation or port_keys(task.endpoint_ports)):
        return False

    for waiting in view.find(Task, "state", TaskState.PENDING):
        if not waiting.status.err or not awaits_scheduling(waiting):
            continue
        if waiting.service_id == service.id or (has_reservation and _is_reserving_replacement(view, waiting)):
            return True
    return False


def _is_reserving_replacement(view: StoreView, task: Task) -> bool:
    has_predecessor = view.size(Task, "slot", slot_key(task)) > 1
    return has_predecessor and task_reservation(task_spec(view, task)) != NO_RESERVATION
