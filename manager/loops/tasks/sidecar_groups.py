"""Keeps the tasks of a sidecar group (manager/state/tasks/sidecars.py) on one node, by stopping those that are left behind.

1. A sharer stops if its owner is on another node, or has left a node that accepts no tasks.
2. A root stops if a member cannot start next to it, and the root's replacement has a node that suits the group. That happens after
   a member's volume has moved or failed over, or a member was repinned or has new constraints.

As in a drain, the replacements are scheduled as usual. During a handover, the group runs on two nodes (handovers.py).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from common.compose.names import STACK_LABEL
from common.compose.sidecars import list_group_owner_names
from common.model import Node, Service, SlotPin, Task, TaskState, VolumePlacement
from common.model.stop_reason import StopReason
from manager.loops.base import Requeue
from manager.loops.tasks.scheduler import predict_node
from manager.scheduling.scheduler.item_affinity import with_host_items
from manager.scheduling.scheduler.sidecar_affinity import find_task_affinity
from manager.scheduling.scheduler.usage import NodeLoadCache
from manager.state.tasks.runs import has_task_started
from manager.state.tasks.sidecars import (
    find_current_node,
    find_owner,
    list_live_tasks,
    list_other_members,
    list_sharers,
    with_template,
)
from manager.state.tasks.slots import has_job_mode, shut_down_task
from manager.state.tasks.specs import task_spec
from manager.state.volumes.sidecar_volumes import locate_member_volumes
from manager.store.base import Change, ObjectChange, StoreView


class SidecarGroupLoop:
    """Keys are stack names. The scheduler shares and maintains the `usage` cache."""

    name = "sidecar-groups"
    serial = True
    kinds = (Service, Node, Task, VolumePlacement, SlotPin)

    def __init__(self, usage: NodeLoadCache) -> None:
        self._usage = usage
        self._stacks: dict[str, str] = {}  # by service ID, only for stacks with a group
        self._waiting: set[str] = set()  # the stacks in which a member has no node

    def keys(self, change: ObjectChange) -> Iterable[str]:
        subject = change.object
        if isinstance(subject, Task):
            return (self._stacks[subject.service_id],) if subject.service_id in self._stacks else ()
        if isinstance(subject, Service):
            self._stacks.pop(subject.id, None)
            return (subject.spec.labels[STACK_LABEL],) if STACK_LABEL in subject.spec.labels else ()
        if isinstance(subject, Node) and _availability(change.before) != _availability(change.after):
            return sorted({*self._stacks.values()})
        return sorted(self._waiting)

    def start(self, view: StoreView) -> Iterable[str]:
        self._stacks = {}
        self._waiting = set()
        return [*view.sizes(Service, "sidecar_stack")]

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        self._waiting.discard(key)
        if not view.size(Service, "sidecar_stack", key):
            return []

        changes: list[Change | Requeue] = []
        for service in view.find(Service, "stack", key):
            self._stacks[service.id] = key
            for task in list_live_tasks(view, service):
                if task.status.state.order < TaskState.ASSIGNED.order:
                    self._waiting.add(key)
                elif self._is_left_behind(view, service, task):
                    changes.append(shut_down_task(task, _choose_stop_reason(view, task)))
        return changes

    def _is_left_behind(self, view: StoreView, service: Service, task: Task) -> bool:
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
        target = predict_node(view, task, self._usage.node_loads(view))
        return target is not None and target.id != node.id


def _availability(node: object) -> object:
    return (node.spec.availability, node.status) if isinstance(node, Node) else None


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
    if any(node.id not in ids for ids in locate_member_volumes(view, root).values()):
        return True

    template = task_spec(view, task) or root.spec.task_template
    affinity = with_host_items(view, root, task.slot, template, find_task_affinity(view, root, task.slot, template))
    if affinity.required:
        return affinity.required.node_id != node.id
    if affinity.items and not affinity.items.accepts(node):
        return True
    return not all(member.is_met_by(view, node) for member in affinity.members)


def _list_unassigned_tasks(view: StoreView, root: Service) -> Iterator[Task]:
    for member in list_other_members(view, root):
        yield from (task for task in list_live_tasks(view, member) if not task.node_id)


def _choose_stop_reason(view: StoreView, task: Task) -> StopReason:
    node = view.get(Node, task.node_id)
    assert node is not None
    if node.status.is_cut_off:
        return StopReason.VOLUME_FAILOVER  # the group leaves such a node only with its data, and must not wait for it
    if node.spec.availability == "drain":
        return StopReason.NODE_DRAINED
    if node.status.shutdown:
        return StopReason.NODE_SHUTDOWN
    return StopReason.NODE_DOWN if node.status.is_silent else StopReason.SIDECAR_GROUP_MOVED
