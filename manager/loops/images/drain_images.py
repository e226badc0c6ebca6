"""Chooses the nodes that pull a task's image before a drain stops the task. The restart loop stores them in `Task.image_wait`.

The first node is the one that the scheduler would choose. Another one is added whenever all of them have failed. Once a node has the
image, the wait names only that node, and the scheduler places the successor there.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import cached_property

from msgspec.structs import replace

from common.model import Node, Task, TaskState, TaskStatus, Version
from common.model.task import ImageWait
from manager.loops.tasks.scheduler import predict_node
from manager.scheduling.scheduler.usage import NodeLoad, compute_node_load, task_reservation
from manager.state.images.image_waits import (
    find_pull_error,
    find_tasks_awaiting_node,
    has_awaited_images,
    list_awaited_versions,
)
from manager.state.images.standby import lacks_standby_image
from manager.state.tasks.specs import task_spec
from manager.store.base import StoreView


class DrainImagePlanner:
    """Plans the waits of one view. It counts each choice as load, so that the tasks of a drained node are spread as usual."""

    def __init__(self, view: StoreView) -> None:
        self._view = view

    def plan_wait(self, task: Task, version: Version) -> ImageWait | None:
        """Return the wait for a successor of that spec version, or None if the task does not have to wait any longer."""
        successor = self._build_successor(task, version)
        current = task.image_wait
        awaited = self._find_suitable_nodes(successor, current.node_ids) if current else []
        versions = list_awaited_versions(self._view, task, version)

        for node in awaited:
            narrowed = ImageWait(node_ids=(node.id,), spec_version=version)
            if has_awaited_images(node, versions):
                return None if narrowed == current else narrowed

        have_all_failed = all(find_pull_error(node, versions) is not None for node in awaited)
        if have_all_failed and (added := self._choose_node(successor, awaited)):
            awaited.append(added)
        return ImageWait(node_ids=tuple(node.id for node in awaited), spec_version=version) if awaited else None

    def _build_successor(self, task: Task, version: Version) -> Task:
        return replace(
            task,
            id="",
            node_id="",
            created_at=self._view.now,
            spec_version=version,
            status=TaskStatus(),
            desired_state=TaskState.READY,
            assigned_generic_resources=(),
            replaces="",
        )

    def _find_suitable_nodes(self, successor: Task, node_ids: Sequence[str]) -> list[Node]:
        nodes = filter(None, (self._view.get(Node, id) for id in node_ids))
        return [node for node in nodes if predict_node(self._view, successor, [compute_node_load(self._view, node)])]

    def _choose_node(self, successor: Task, failed: Sequence[Node]) -> Node | None:
        """Return the next node that is worth waiting for."""
        failed_ids = {node.id for node in failed}
        # If other waiting tasks have claimed all the room, it is still open which of them gets it.
        for loads in (self._planned_loads, self._actual_loads):
            candidates = [load for id, load in loads.items() if id not in failed_ids]
            if failed:
                candidates = [load for load in candidates if _can_confirm_images(load.node)]
            if node := predict_node(self._view, successor, candidates):
                self._add_task(self._planned_loads[node.id], successor)
                can_report = _can_confirm_images(node) or lacks_standby_image(node, successor.service_id)
                return node if can_report else None
        return None

    def _add_task(self, load: NodeLoad, task: Task) -> None:
        load.add_task(task, task_reservation(task_spec(self._view, task)))

    def _compute_loads(self) -> dict[str, NodeLoad]:
        nodes = self._view.find(Node, "availability", "active")
        return {node.id: compute_node_load(self._view, node) for node in nodes}

    @cached_property
    def _actual_loads(self) -> dict[str, NodeLoad]:
        return self._compute_loads()

    @cached_property
    def _planned_loads(self) -> dict[str, NodeLoad]:
        loads = self._compute_loads()
        for id, load in loads.items():
            for task in find_tasks_awaiting_node(self._view, id):
                self._add_task(load, task)
        return loads


def _can_confirm_images(node: Node) -> bool:
    return node.description.standby_versions is not None
