"""Finds the tasks that their sidecar group (manager/state/tasks/sidecars.py) has left behind.

1. A sharer stops if its owner is on another node, or has left a node that accepts no tasks.
2. A root stops if a member cannot start next to it, and the root's replacement has a node that suits the group. That happens after
   a member's volume has moved or failed over, or a member was repinned or has new constraints.

manager/loops/tasks/misplaced.py stops them. During a handover, the group runs on two nodes (handovers.py).
"""

from __future__ import annotations

from collections.abc import Iterator

from common.compose.sidecars import list_group_owner_names
from common.model import Node, Service, Task
from common.model.stop_reason import StopReason
from manager.loops.tasks.scheduler import predict_node
from manager.scheduling.scheduler.eligibility import TRANSIENT, Eligibility, TaskGroup
from manager.scheduling.scheduler.obstacles import Obstacle
from manager.scheduling.scheduler.usage import NodeLoad, NodeLoadCache
from manager.state.tasks.runs import has_task_started
from manager.state.tasks.sidecars import (
    find_current_node,
    find_owner,
    list_live_tasks,
    list_other_members,
    list_sharers,
    with_template,
)
from manager.state.tasks.slots import has_job_mode
from manager.state.tasks.specs import task_spec
from manager.store.base import StoreView

# A root leaves only for its group. The first reason of misplaced.py covers its own placement.
_NO_REASON_TO_MOVE = TRANSIENT | {
    Obstacle.PLACEMENT,
    Obstacle.IMAGE_PLATFORM,
    Obstacle.DECLARED_PLATFORM,
    Obstacle.EXTERNAL_VOLUME,
}


def is_left_behind(view: StoreView, service: Service, task: Task, usage: NodeLoadCache) -> bool:
    node = view.get(Node, task.node_id)
    template = task_spec(view, task)
    if node is None or template is None or service.pending_delete or service.stopped or task.awaits_successor:
        return False
    if has_job_mode(service) and (has_task_started(task) or node.status.is_silent):
        return False  # its node interrupts it when the owner stops

    if names := list_group_owner_names(with_template(service, template).spec):
        return any(_has_owner_left(view, name, node) for name in names)
    if not list_sharers(view, service) or not _is_needed_elsewhere(view, service, task, node):
        return False
    target = predict_node(view, task, usage.node_loads(view))
    return target is not None and target.id != node.id


def _has_owner_left(view: StoreView, name: str, node: Node) -> bool:
    owner = find_owner(view, name)
    if owner and _is_handover_on_node(view, owner, node):
        return False
    node_id = find_current_node(view, owner) if owner else ""
    if node_id:
        return node_id != node.id
    return node.spec.availability == "drain" or not node.status.is_in_service


def _is_handover_on_node(view: StoreView, owner: Service, node: Node) -> bool:
    """Return whether the owner's original or its successor is on the node, and either may still stay."""
    tasks = [*list_live_tasks(view, owner)]
    return any(task.awaits_successor for task in tasks) and any(task.node_id == node.id for task in tasks)


def _is_needed_elsewhere(view: StoreView, root: Service, task: Task, node: Node) -> bool:
    """Return whether a member waits for a node, and the group's rules would keep the root's replacement off this one."""
    if not any(_list_unassigned_tasks(view, root)):
        return False
    group = TaskGroup(view, task, task_spec(view, task) or root.spec.task_template)
    return not Eligibility(group, _NO_REASON_TO_MOVE).accepts(NodeLoad(node))


def _list_unassigned_tasks(view: StoreView, root: Service) -> Iterator[Task]:
    for member in list_other_members(view, root):
        yield from (task for task in list_live_tasks(view, member) if not task.node_id)


def choose_stop_reason(view: StoreView, task: Task) -> StopReason:
    node = view.get(Node, task.node_id)
    assert node is not None
    if node.status.is_cut_off:
        return StopReason.VOLUME_FAILOVER  # the group leaves such a node only with its data, and must not wait for it
    if node.spec.availability == "drain":
        return StopReason.NODE_DRAINED
    if node.status.shutdown:
        return StopReason.NODE_SHUTDOWN
    return StopReason.NODE_DOWN if node.status.is_silent else StopReason.SIDECAR_GROUP_MOVED
