"""Moves stateless tasks to the node of their socket group (manager/state/volumes/colocation.py).

The scheduler keeps a group together. Running tasks end up elsewhere if the socket is added to a stack that is already spread, or if
the group's data moves or its node returns. As in a drain, such a task is shut down, and its replacement is scheduled as usual.
"""

from __future__ import annotations

from collections.abc import Iterable

from common.compose.names import STACK_LABEL
from common.model import Node, Service, Task, TaskState
from common.model.stop_reason import StopReason
from manager.loops.base import Requeue
from manager.scheduling.scheduler.eligibility import (
    Eligibility,
    TaskGroup,
)
from manager.scheduling.scheduler.filters import is_schedulable
from manager.scheduling.scheduler.pins import without_excluded_services
from manager.scheduling.scheduler.sidecar_affinity import find_task_affinity
from manager.scheduling.scheduler.usage import NodeLoad, NodeLoadCache
from manager.state.tasks.slots import awaits_dependencies, service_mode_name, should_task_run, shut_down_task
from manager.state.volumes.colocation import ColocationGroup, Link, find_group, find_socket_watchers
from manager.state.volumes.group_locations import find_data_nodes, find_socket_group_node
from manager.state.volumes.volumes import pinned_volume_names
from manager.store.base import Change, ObjectChange, StoreView


class SocketGroupLoop:
    """Keys are stack names. The scheduler shares and maintains the `usage` cache."""

    name = "socket-groups"
    serial = True
    kinds = (Service, Node, Task)

    def __init__(self, usage: NodeLoadCache) -> None:
        self._usage = usage
        self._stacks: dict[str, str] = {}  # by service ID, only for members of a group

    def keys(self, change: ObjectChange) -> Iterable[str]:
        subject = change.object
        if isinstance(subject, Task):
            stack = self._stacks.get(subject.service_id)
            return (stack,) if stack and subject.status.state is TaskState.RUNNING else ()
        if isinstance(subject, Service):
            self._stacks.pop(subject.id, None)
            stack = subject.spec.labels.get(STACK_LABEL)
            return (stack,) if stack else ()
        has_returned = _accepts_tasks(change.after) and not _accepts_tasks(change.before)
        return sorted({*self._stacks.values()}) if has_returned else ()

    def start(self, view: StoreView) -> Iterable[str]:
        self._stacks = {}
        return [*view.sizes(Service, "docker_socket")]

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        watchers = find_socket_watchers(view, key)
        if not watchers:
            return []
        group = find_group(view, watchers[0], [Link.SOCKET])
        self._stacks |= {service.id: key for service in group.services}

        group = without_excluded_services(view, group)
        node_id = _find_destination(view, group)
        if not node_id:
            return []
        tasks = (self._find_task_to_move(view, service, node_id) for service in group.services)
        return [shut_down_task(task, StopReason.SOCKET_GROUP_MOVED) for task in tasks if task]

    def _find_task_to_move(self, view: StoreView, service: Service, node_id: str) -> Task | None:
        """Return a task whose replacement would start on the node. A service's tasks move one at a time."""
        tasks = [task for task in view.find(Task, "service", service.id) if should_task_run(task)]
        if not _is_settled(service, tasks):
            return None
        for task in tasks:
            is_misplaced = task.node_id != node_id and _is_free_to_move(view, service, task)
            if is_misplaced and self._fits(view, service, task, node_id):
                return task
        return None

    def _fits(self, view: StoreView, service: Service, task: Task, node_id: str) -> bool:
        load = next((load for load in self._usage.node_loads(view) if load.node.id == node_id), None)
        group = TaskGroup(view, task, service.spec.task_template)
        return load is not None and Eligibility(group).is_worth_moving_to(load)


def find_misplaced_tasks(view: StoreView, stack: str) -> list[Task]:
    """Return the stack's tasks that this loop moves, if they fit on their group's node."""
    watchers = find_socket_watchers(view, stack)
    if not watchers:
        return []
    group = without_excluded_services(view, find_group(view, watchers[0], [Link.SOCKET]))
    node_id = _find_destination(view, group)
    misplaced: list[Task] = []
    for service in group.services if node_id else ():
        tasks = filter(should_task_run, view.find(Task, "service", service.id))
        misplaced += (task for task in tasks if task.node_id != node_id and _is_free_to_move(view, service, task))
    return misplaced


def _find_destination(view: StoreView, group: ColocationGroup) -> str:
    if len(find_data_nodes(view, group.services)) > 1:
        return ""  # moving tasks would not bring the group together
    return find_socket_group_node(view, group, {})


def _is_settled(service: Service, tasks: Iterable[Task]) -> bool:
    """Return whether all tasks of a replicated service are running, and no update is in progress."""
    if service_mode_name(service) != "replicated" or service.stopped or service.canary_state:
        return False
    if awaits_dependencies(service) or (service.update_status and service.update_status.completed_at is None):
        return False
    return all(task.status.state is TaskState.RUNNING and not task.awaits_successor for task in tasks)


def _is_free_to_move(view: StoreView, service: Service, task: Task) -> bool:
    template = service.spec.task_template
    if not task.status.stateless or pinned_volume_names(view, service, task, template):
        return False
    return find_task_affinity(view, service, task.slot, template).is_socket_group_node


def _accepts_tasks(node: object) -> bool:
    return isinstance(node, Node) and is_schedulable(NodeLoad(node))
