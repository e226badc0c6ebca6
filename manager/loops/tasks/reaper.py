"""Deletes task records that are no longer needed, and past templates that no task uses.

A task is deleted when it is marked for removal and has stopped, or when its slot's history exceeds the retention limit. A service
with many tasks is removed in batches.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from common.model import Cluster, Node, Service, Task, TaskState
from common.model.stop_reason import StopReason
from common.reasons import BOOT_REASONS
from manager.loops.base import Requeue, TaskEvent
from manager.loops.tasks.restart_backoff import is_task_start_held
from manager.state.services.exclusive import may_still_run
from manager.state.tasks.slots import (
    is_on_lost_node,
    is_task_stopped,
    remove_task,
    should_task_run,
    slot_order,
    task_lifecycle_changed,
)
from manager.state.tasks.specs import prune_past_task_templates, task_spec
from manager.store.base import Change, DeleteObject, ObjectChange, PutObject, StoreView
from manager.store.indices import slot_key

REMOVAL_BATCH_SIZE = 500  # tasks of a removed service per commit, each carrying its spec
DEFAULT_HISTORY_LIMIT = 5  # tasks kept per slot


class TaskReaper:
    """Keys are "slot:<slot key>", "service:<id>", "node:<id>", "all" and "created:<service id>" (the service has new tasks)."""

    name = "reaper"
    serial = False
    kinds = (TaskEvent.LIFECYCLE, Service, Node, Cluster)

    def __init__(self) -> None:
        self._retired: Counter[str] = Counter()  # by service ID, the number of tasks that are no longer meant to run

    def keys(self, change: ObjectChange) -> Iterable[str]:
        subject = change.object
        if isinstance(subject, Task) and task_lifecycle_changed(change):
            self._count_retired(change.before, -1)
            self._count_retired(change.after, 1)
            if change.before is None and subject.service_id not in self._retired:
                # No slot of the service has any history, so scaling up does not need a key per task.
                return (f"created:{subject.service_id}",)
            slot = f"slot:{slot_key(subject)}"
            return (slot,) if change.after else (slot, f"service:{subject.service_id}")
        if isinstance(subject, Service) and (change.after is None or subject.pending_delete):
            return (f"service:{subject.id}",)
        if isinstance(subject, Node) and (change.after is None or subject.status.state == "down"):
            return (f"node:{subject.id}",)
        return ("all",) if isinstance(subject, Cluster) else ()

    def _count_retired(self, task: object, delta: int) -> None:
        if isinstance(task, Task) and not should_task_run(task):
            self._retired[task.service_id] += delta
            if not self._retired[task.service_id]:
                del self._retired[task.service_id]

    def start(self, view: StoreView) -> Iterable[str]:
        self._retired = Counter(task.service_id for task in view.all(Task) if not should_task_run(task))
        return ("all", *(f"service:{service.id}" for service in view.find(Service, "pending_delete", "true")))

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        kind, _, id = key.partition(":")
        match kind:
            case "slot":
                return [*_reap_slot(view, id)]
            case "created":  # the service may have been deleted concurrently
                return [] if view.get(Service, id) else [*_reap_slots(view, view.find(Task, "service", id))]
            case "node":
                return [*_reap_slots(view, view.find(Task, "node", id))]
            case "service":
                service = view.get(Service, id)
                if service and service.pending_delete and service.stop is None:
                    return [*service_removal_changes(view, service)]
                return (
                    [*_prune_templates(view, service)]
                    if service
                    else [*_reap_slots(view, view.find(Task, "service", id))]
                )
        templates = (change for service in view.all(Service) for change in _prune_templates(view, service))
        return [*_reap_slots(view, view.all(Task)), *templates]


def service_removal_changes(view: StoreView, service: Service) -> list[Change]:
    """Return the next batch of changes that remove a service. The last batch also deletes the service record.

    Each task gets a copy of the spec, because the spec is needed until the worker has stopped the task.
    """
    tasks = [task for task in view.find(Task, "service", service.id) if task.desired_state != TaskState.REMOVE]
    is_last = len(tasks) <= REMOVAL_BATCH_SIZE
    batch = (replace(task, spec=task_spec(view, task)) for task in tasks[:REMOVAL_BATCH_SIZE])
    removals = (remove_task(task, StopReason.SERVICE_REMOVED) for task in batch)
    return [
        DeleteObject(service) if is_last else PutObject(replace(service, pending_delete=True, stop=None)),
        *removals,
    ]


def _reap_slots(view: StoreView, tasks: Iterable[Task]) -> Iterator[Change]:
    for slot in dict.fromkeys(map(slot_key, tasks)):
        yield from _reap_slot(view, slot)


def _reap_slot(view: StoreView, slot: str) -> Iterator[Change]:
    tasks = sorted(view.find(Task, "slot", slot), key=slot_order)
    if not tasks:
        return
    if view.get(Service, tasks[0].service_id) is None:
        leftovers = (task for task in tasks if task.desired_state != TaskState.REMOVE)
        yield from (remove_task(task, StopReason.SERVICE_REMOVED) for task in leftovers)
    removing = [task for task in tasks if task.desired_state == TaskState.REMOVE]
    yield from (
        DeleteObject(task) for task in removing if is_task_stopped(view, task) and not may_still_run(view, task)
    )
    yield from map(DeleteObject, _excess_history(view, [task for task in tasks if task not in removing]))


def _excess_history(view: StoreView, tasks: list[Task]) -> list[Task]:
    """Return the finished tasks over the limit, oldest first. The newest is kept: it shows whether the slot is done."""
    dead = [
        task
        for task in tasks[:-1]
        if not should_task_run(task) and (task.status.state.terminal or _has_no_worker(view, task))
    ]
    never_ran = [task for task in dead if task.status.state.order < TaskState.ASSIGNED.order]
    limit = task_history_limit(view)
    exited = [task for task in dead if task not in never_ran]
    if exited and _explains_boot_wait(exited[-1], tasks[-1]):
        exited.pop()
    surplus = len(tasks) - len(never_ran) - limit if limit >= 0 else 0
    return [*never_ran, *exited[: max(surplus, 0)]]


def _explains_boot_wait(previous: Task, newest: Task) -> bool:
    """Return whether manager/state/services/boot_order.py still reads the previous task's reason, to hold the newest one."""
    return previous.status.reason in BOOT_REASONS and is_task_start_held(newest)


def _has_no_worker(view: StoreView, task: Task) -> bool:
    return task.status.state.order < TaskState.ASSIGNED.order or (
        is_on_lost_node(view, task) and view.get(Node, task.node_id) is None
    )


def task_history_limit(view: StoreView) -> int:
    cluster = next(iter(view.all(Cluster)), None)
    limit = cluster.spec.orchestration.task_history_retention_limit if cluster else None
    return DEFAULT_HISTORY_LIMIT if limit is None else limit


def _prune_templates(view: StoreView, service: Service) -> Iterator[Change]:
    if service.past_templates:
        pruned = prune_past_task_templates(
            service, {task.spec_version.index for task in view.find(Task, "service", service.id)}
        )
        if pruned != service:
            yield PutObject(pruned)
