"""Finds a service's tasks on silent nodes. They are unreachable, whatever state they last reported."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from common.model import Node, Service, Task
from manager.state.tasks.slots import is_on_lost_node, should_task_run
from manager.store.base import StoreView
from manager.store.indices import slot_key


def is_on_silent_node(view: StoreView, task: Task) -> bool:
    node = view.get(Node, task.node_id)
    return node is not None and node.status.is_silent


def is_unreachable(view: StoreView, task: Task) -> bool:
    """Return whether the task's node is silent or removed."""
    return is_on_lost_node(view, task) or is_on_silent_node(view, task)


def find_silent_tasks(view: StoreView, service: Service) -> Iterator[Task]:
    """Yield the service's live tasks on silent nodes."""
    for task in _list_candidates(view, service):
        if task.service_id == service.id and is_live_task(task) and is_on_silent_node(view, task):
            yield task


def _list_candidates(view: StoreView, service: Service) -> Iterable[Task]:
    """Return the tasks of the service or those of the silent nodes, whichever are fewer."""
    service_size = view.size(Task, "service", service.id)
    if view.size(Node, "silent", "true") < service_size:
        nodes = view.find(Node, "silent", "true")
        if sum(view.size(Task, "node", node.id) for node in nodes) < service_size:
            return (task for node in nodes for task in view.find(Task, "node", node.id))
    return view.find(Task, "service", service.id)


def has_reachable_successor(view: StoreView, task: Task) -> bool:
    """Return whether another task fills the slot of this task, which is on a silent node. The other may not have started yet."""
    others = view.find(Task, "slot", slot_key(task))
    return any(is_live_task(other) and not is_on_silent_node(view, other) for other in others)


def is_live_task(task: Task) -> bool:
    return should_task_run(task) and not task.status.state.terminal
