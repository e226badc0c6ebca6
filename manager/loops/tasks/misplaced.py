"""Stops the tasks that are on the wrong node. As in a drain, their replacements are scheduled as usual.

Only these reasons move a task:

1. Its node no longer satisfies its placement.
2. Its socket group belongs on another node (socket_groups.py).
3. Its sidecar group has left it behind, or needs another node (sidecar_groups.py).

Other obstacles (manager/scheduling/scheduler/obstacles.py), such as a missing host path or a declared `platform`, restrict only new
tasks. The restart loop handles drained nodes, the global loop global services, and the updater changed constraints.

This loop runs after the scheduler, so a task without a node is one that the scheduler could not place.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from common.compose.names import STACK_LABEL
from common.model import Node, Service, SlotPin, Task, TaskState, VolumePlacement
from common.model.stop_reason import StopReason
from manager.loops.base import Requeue
from manager.loops.tasks.sidecar_groups import choose_stop_reason, is_left_behind
from manager.loops.tasks.socket_groups import find_socket_group, list_tasks_to_move
from manager.scheduling.scheduler.filters import is_schedulable, may_stay_on_node
from manager.scheduling.scheduler.usage import NodeLoad, NodeLoadCache
from manager.state.tasks.sidecars import list_live_tasks
from manager.state.tasks.slots import should_task_run, shut_down_task
from manager.state.tasks.specs import task_spec
from manager.store.base import Change, ObjectChange, StoreView

_Stop = tuple[Task, StopReason]


class MisplacedTaskLoop:
    """Keys are "node:ID" for reason 1, and "stack:NAME" for the others. The scheduler shares and maintains the `usage` cache."""

    name = "misplaced-tasks"
    serial = True
    kinds = (Service, Node, Task, VolumePlacement, SlotPin)

    def __init__(self, usage: NodeLoadCache) -> None:
        self._usage = usage
        self._socket_stacks: dict[str, str] = {}  # by service ID, only for members of a socket group
        self._sidecar_stacks: dict[str, str] = {}  # by service ID, only for stacks with a sidecar group
        self._waiting: set[str] = set()  # those of the latter in which a task has no node

    def keys(self, change: ObjectChange) -> Iterable[str]:
        subject = change.object
        if isinstance(subject, Task):
            stack = self._find_stack_of_task(subject)
            return (f"stack:{stack}",) if stack else ()

        if isinstance(subject, Service):
            self._socket_stacks.pop(subject.id, None)
            self._sidecar_stacks.pop(subject.id, None)
            stack = subject.spec.labels.get(STACK_LABEL)
            return (f"stack:{stack}",) if stack else ()

        if not isinstance(subject, Node):
            return _stack_keys(self._waiting)
        keys = _stack_keys(self._find_stacks_of_node_change(change))
        return [f"node:{subject.id}", *keys] if _may_evict_tasks(change) else keys

    def _find_stack_of_task(self, task: Task) -> str | None:
        if stack := self._sidecar_stacks.get(task.service_id):
            return stack
        stack = self._socket_stacks.get(task.service_id)
        return stack if stack and task.status.state is TaskState.RUNNING else None

    def _find_stacks_of_node_change(self, change: ObjectChange) -> set[str]:
        stacks = {*self._waiting}
        if _availability(change.before) != _availability(change.after):
            stacks.update(self._sidecar_stacks.values())
        if _accepts_tasks(change.after) and not _accepts_tasks(change.before):
            stacks.update(self._socket_stacks.values())
        return stacks

    def start(self, view: StoreView) -> Iterable[str]:
        self._socket_stacks = {}
        self._sidecar_stacks = {}
        self._waiting = set()
        stacks = {*view.sizes(Service, "docker_socket"), *view.sizes(Service, "sidecar_stack")}
        return [*(f"node:{node.id}" for node in view.all(Node)), *_stack_keys(stacks)]

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        kind, _, name = key.partition(":")
        if kind == "node":
            stops = [*_find_evicted_tasks(view, name)]
        else:
            stops = [*self._check_socket_group(view, name), *self._check_sidecar_groups(view, name)]
        return [*{task.id: shut_down_task(task, reason) for task, reason in stops}.values()]

    def _check_socket_group(self, view: StoreView, stack: str) -> Iterator[_Stop]:
        if group := find_socket_group(view, stack):
            self._socket_stacks |= {service.id: stack for service in group.services}
            for task in list_tasks_to_move(view, group, self._usage):
                yield task, StopReason.SOCKET_GROUP_MOVED

    def _check_sidecar_groups(self, view: StoreView, stack: str) -> Iterator[_Stop]:
        self._waiting.discard(stack)
        if not view.size(Service, "sidecar_stack", stack):
            return

        for service in view.find(Service, "stack", stack):
            self._sidecar_stacks[service.id] = stack
            for task in list_live_tasks(view, service):
                if task.status.state.order < TaskState.ASSIGNED.order:
                    self._waiting.add(stack)
                elif is_left_behind(view, service, task, self._usage):
                    yield task, choose_stop_reason(view, task)


def _find_evicted_tasks(view: StoreView, node_id: str) -> Iterator[_Stop]:
    node = view.get(Node, node_id)
    if node is None:
        return
    for task in view.find(Task, "node", node_id):
        is_live = task.slot and should_task_run(task) and not task.status.state.terminal
        if is_live and (spec := task_spec(view, task)) and not may_stay_on_node(node, task, spec):
            yield task, StopReason.CONSTRAINT_VIOLATED


def _stack_keys(stacks: Iterable[str]) -> list[str]:
    return [f"stack:{stack}" for stack in sorted(stacks)]


def _may_evict_tasks(change: ObjectChange) -> bool:
    before = change.before
    after = change.after
    if not isinstance(before, Node) or not isinstance(after, Node):
        return False
    has_same_spec = (before.spec.labels, before.spec.role) == (after.spec.labels, after.spec.role)
    return not has_same_spec or before.description != after.description


def _availability(node: object) -> object:
    return (node.spec.availability, node.status) if isinstance(node, Node) else None


def _accepts_tasks(node: object) -> bool:
    return isinstance(node, Node) and is_schedulable(NodeLoad(node))
