"""Locates the container of a stopped task, whose files its successor inherits if it runs on the same node."""

from __future__ import annotations

from common.compose.runtime_policy import runtime_policy
from common.model import Service, Task, TaskState
from manager.state.tasks.finished import is_disregarded
from manager.state.tasks.slots import slot_order
from manager.state.tasks.specs import task_spec
from manager.store.base import StoreView
from manager.store.indices import is_stopped_by_user, slot_key


def find_stopped_predecessor_node(view: StoreView, task: Task) -> str:
    """Return the ID of the node on which the slot of a `shoal up` service was stopped with the same spec, or ""."""
    service = view.get(Service, task.service_id)
    if service is None or not runtime_policy(service.spec.labels).retains_data:
        return ""
    others = (other for other in view.find(Task, "slot", slot_key(task)) if other.node_id and other.id != task.id)
    previous = max(others, key=slot_order, default=None)
    if previous is not None and is_stopped_by_user(previous) and is_disregarded(previous):
        return previous.node_id if previous.spec == task_spec(view, task) else ""
    if previous is None or previous.spec_version != task.spec_version:
        return ""
    return previous.node_id if previous.status.state is TaskState.SHUTDOWN else ""
