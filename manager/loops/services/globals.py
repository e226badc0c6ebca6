"""Keeps one task of each global service on every eligible node. The restart loop replaces failed tasks."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from common.model import Node, Service, Task, TaskSpec
from common.model.stop_reason import StopReason
from manager.loops.base import Requeue, TaskCreatingLoop, TaskEvent
from manager.loops.services.stopped import stop_slot
from manager.scheduling.scheduler.filters import may_stay_on_node, needs_global_task, node_satisfies_placement
from manager.state.services.stop_order import may_stop_tasks
from manager.state.tasks.slots import (
    accepts_tasks,
    choose_task_version,
    group_by_slot,
    is_slot_finished,
    is_task_stopped,
    new_task,
    remove_task,
    service_mode_name,
    should_task_run,
    slot_order,
    stable_spec_version,
    task_lifecycle_changed,
)
from manager.state.tasks.specs import task_template_at_version
from manager.store.base import Change, ObjectChange, PutObject, StoreView


class GlobalServiceLoop(TaskCreatingLoop):
    """Keys are "service:<id>", "node:<id>" and "slot:<service id>.<node id>"."""

    name = "global"
    serial = True
    kinds = (Service, Node, TaskEvent.LIFECYCLE)

    def keys(self, change: ObjectChange) -> Iterable[str]:
        subject = change.object
        if isinstance(subject, Service):
            return (f"service:{subject.id}",)
        if isinstance(subject, Node):
            return (f"node:{subject.id}",)
        if isinstance(subject, Task) and subject.service_id and not subject.slot and task_lifecycle_changed(change):
            return (f"slot:{subject.service_id}.{subject.node_id}",)
        return ()

    def start(self, view: StoreView) -> Iterable[str]:
        return [f"service:{service.id}" for service in view.all(Service)]

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        kind, _, id = key.partition(":")
        if kind == "slot":
            service_id, _, node_id = id.partition(".")
            service = view.get(Service, service_id)
            return (
                [*self._reconcile_node(view, service, node_id)]
                if service and service_mode_name(service) == "global"
                else []
            )
        if kind == "service":
            service = view.get(Service, id)
            return (
                [*self._reconcile_service(view, service)] if service and service_mode_name(service) == "global" else []
            )
        services = [service for service in view.all(Service) if service_mode_name(service) == "global"]
        return [change for service in services for change in self._reconcile_node(view, service, id)]

    def _reconcile_service(self, view: StoreView, service: Service) -> Iterator[Change]:
        slots = group_by_slot(view.find(Task, "service", service.id))
        nodes = {tasks[0].node_id for tasks in slots.values()} | {node.id for node in view.all(Node)}
        for node_id in sorted(nodes):
            yield from self._reconcile_slot(view, service, node_id, slots.get(f"{service.id}.{node_id}", []))

    def _reconcile_node(self, view: StoreView, service: Service, node_id: str) -> Iterator[Change]:
        tasks = sorted(view.find(Task, "slot", f"{service.id}.{node_id}"), key=slot_order)
        yield from self._reconcile_slot(view, service, node_id, tasks)

    def _reconcile_slot(self, view: StoreView, service: Service, node_id: str, tasks: list[Task]) -> Iterator[Change]:
        if service.pending_delete:
            return
        node = view.get(Node, node_id)
        alive = [task for task in tasks if should_task_run(task)]
        template = task_template_at_version(service, stable_spec_version(service).index)
        if node is None or not _is_node_eligible(node, service, template, alive):
            if node is None or not alive or service.stopped or not _awaits_rollback(view, service):
                reason = StopReason.CONSTRAINT_VIOLATED if node else StopReason.NODE_REMOVED
                yield from (remove_task(task, reason) for task in alive)
        elif service.stopped:
            if may_stop_tasks(service):
                yield from stop_slot(view, service, tasks)
        elif not alive and accepts_tasks(node) and not (tasks and is_slot_finished(service, tasks)):
            must_wait = not all(is_task_stopped(view, task) for task in tasks)
            version = choose_task_version(service, tasks)
            yield PutObject(new_task(service, self._new_id(), node_id=node_id, ready=must_wait, version=version))


def _is_node_eligible(node: Node, service: Service, template: TaskSpec, alive: list[Task]) -> bool:
    if alive:
        return any(may_stay_on_node(node, task, template) for task in alive)
    return needs_global_task(node, service, template)


def _awaits_rollback(view: StoreView, service: Service) -> bool:
    """Return whether the new version fits on no node at all, in which case the updater fails it and the old tasks stay."""
    template = service.spec.task_template
    return service.fallback is not None and not any(node_satisfies_placement(node, template) for node in view.all(Node))
