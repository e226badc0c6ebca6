"""Stops tasks whose node no longer satisfies their placement constraints, so that they are rescheduled elsewhere.

The restart loop handles drained nodes, the global loop handles global services, and the updater handles changed constraints.
"""

from __future__ import annotations

from collections.abc import Iterable

from common.model import Node, Task
from common.model.stop_reason import StopReason
from manager.loops.base import Requeue
from manager.scheduling.scheduler.filters import may_stay_on_node
from manager.state.tasks.slots import should_task_run, shut_down_task
from manager.state.tasks.specs import task_spec
from manager.store.base import Change, ObjectChange, StoreView


class ConstraintEnforcer:
    """Keys are node IDs."""

    name = "enforcer"
    serial = False
    kinds = (Node,)

    def keys(self, change: ObjectChange) -> Iterable[str]:
        before, after = change.before, change.after
        if not isinstance(before, Node) or not isinstance(after, Node):
            return ()
        same = (before.spec.labels, before.spec.role, before.description) == (
            after.spec.labels, after.spec.role, after.description,
        )  # fmt: skip
        return () if same else (after.id,)

    def start(self, view: StoreView) -> Iterable[str]:
        return [node.id for node in view.all(Node)]

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        node = view.get(Node, key)
        if node is None:
            return []
        tasks = (task for task in view.find(Task, "node", key) if task.slot and should_task_run(task))
        return [
            shut_down_task(task, StopReason.CONSTRAINT_VIOLATED)
            for task in tasks
            if not task.status.state.terminal and _violates_constraints(view, node, task)
        ]


def _violates_constraints(view: StoreView, node: Node, task: Task) -> bool:
    spec = task_spec(view, task)
    return spec is not None and not may_stay_on_node(node, task, spec)
