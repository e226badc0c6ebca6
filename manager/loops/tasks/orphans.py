"""Frees the resources of tasks by marking them ORPHANED when their node is removed or has been down for a day.

Until then, a task on a down node keeps its last state, because it is probably still running. If the node comes back, it stops the
containers of its orphaned tasks. An exclusive task has its own timeout, or none (manager/loops/tasks/silence_decision.py).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from datetime import timedelta

from msgspec.structs import replace

from common.model import Node, Task, TaskState, TaskStatus
from common.model.stop_reason import StopReason
from manager.loops.base import Requeue, TaskEvent
from manager.loops.tasks.silence_decision import find_remaining_exclusion
from manager.state.services.exclusive import may_still_run, record_certain_stop
from manager.store.base import Change, ObjectChange, PutObject, StoreView

ORPHAN_TIMEOUT = timedelta(hours=24)


class OrphanedTaskLoop:
    """Keys are node IDs. `heartbeat_age` is that of `NodeLiveness`."""

    name = "orphans"
    serial = False
    kinds = (Node, TaskEvent.LIFECYCLE)

    def __init__(self, heartbeat_age: Callable[[str], float] = lambda node_id: 0.0) -> None:
        self._heartbeat_age = heartbeat_age

    def keys(self, change: ObjectChange) -> Iterable[str]:
        subject = change.object
        if isinstance(subject, Task):
            return (subject.node_id,) if subject.is_exclusive and subject.node_id else ()
        if not isinstance(subject, Node) or not (change.after is None or subject.status.state == "down"):
            return ()
        return (subject.id,)

    def start(self, view: StoreView) -> Iterable[str]:
        states = {node.id: node.status.state for node in view.all(Node)}
        removed = dict.fromkeys(task.node_id for task in view.all(Task) if task.node_id and task.node_id not in states)
        return [*removed, *(id for id, state in states.items() if state == "down")]

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        node = view.get(Node, key)
        if node is not None and node.status.state != "down":
            return []
        active = [task for task in view.find(Task, "node", key) if _is_active(task)]
        exclusive = [task for task in active if may_still_run(view, task)]
        tasks = [task for task in active if task not in exclusive]

        changes = [*self._end_exclusions(view, node, exclusive)] if node else []
        if node is not None and tasks and view.now < (due := node.updated_at + ORPHAN_TIMEOUT):
            return [*changes, Requeue(key, due)]
        return [*changes, *(PutObject(replace(task, status=_orphaned_status(view, task))) for task in tasks)]

    def _end_exclusions(self, view: StoreView, node: Node, tasks: list[Task]) -> Iterator[Change | Requeue]:
        ended = []
        for task in tasks:
            remaining = find_remaining_exclusion(view, task, node, self._heartbeat_age(node.id))
            if remaining is None:
                continue
            if remaining > timedelta():
                yield Requeue(node.id, view.now + remaining)
            else:
                ended.append(record_certain_stop(view, task, StopReason.NODE_DOWN))
        if ended:
            yield PutObject(node)  # conflicts if the node has returned
            yield from ended


def _is_active(task: Task) -> bool:
    return TaskState.ASSIGNED.order <= task.status.state.order <= TaskState.RUNNING.order


def _orphaned_status(view: StoreView, task: Task) -> TaskStatus:
    reason = StopReason.ORPHANED if view.get(Node, task.node_id) else StopReason.NODE_REMOVED
    status = replace(task.status, timestamp=view.now, state=TaskState.ORPHANED, message="orphaned")
    return replace(status, stop_reason=reason.value)
