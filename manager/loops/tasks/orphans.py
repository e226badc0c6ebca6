"""Frees the resources of tasks by marking them ORPHANED when their node is removed or has been down for a day.

Until then, a task on a down node keeps its last state, because it is probably still running. If the node comes back, it stops the
containers of its orphaned tasks.
"""

from __future__ import annotations

from collections.abc import Iterable
from datetime import timedelta

from msgspec.structs import replace

from common.model import Node, Task, TaskState, TaskStatus
from common.model.stop_reason import StopReason
from manager.loops.base import Requeue
from manager.store.base import Change, ObjectChange, PutObject, StoreView

ORPHAN_TIMEOUT = timedelta(hours=24)


class OrphanedTaskLoop:
    """Keys are node IDs."""

    name = "orphans"
    serial = False
    kinds = (Node,)

    def keys(self, change: ObjectChange) -> Iterable[str]:
        node = change.object
        if not isinstance(node, Node) or not (change.after is None or node.status.state == "down"):
            return ()
        return (node.id,)

    def start(self, view: StoreView) -> Iterable[str]:
        states = {node.id: node.status.state for node in view.all(Node)}
        removed = dict.fromkeys(task.node_id for task in view.all(Task) if task.node_id and task.node_id not in states)
        return [*removed, *(id for id, state in states.items() if state == "down")]

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        node = view.get(Node, key)
        if node is not None and node.status.state != "down":
            return []
        tasks = [task for task in view.find(Task, "node", key) if _is_active(task)]
        if node is not None and tasks and view.now < (due := node.updated_at + ORPHAN_TIMEOUT):
            return [Requeue(key, due)]
        return [PutObject(replace(task, status=_orphaned_status(view, task))) for task in tasks]


def _is_active(task: Task) -> bool:
    return TaskState.ASSIGNED.order <= task.status.state.order <= TaskState.RUNNING.order


def _orphaned_status(view: StoreView, task: Task) -> TaskStatus:
    reason = StopReason.ORPHANED if view.get(Node, task.node_id) else StopReason.NODE_REMOVED
    status = replace(task.status, timestamp=view.now, state=TaskState.ORPHANED, message="orphaned")
    return replace(status, stop_reason=reason.value)
