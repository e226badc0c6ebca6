"""Checks whether the other members of a sidecar group could follow its root to a node."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from common.model import Node, Service, Task, TaskSpec
from manager.scheduling.scheduler.filters import (
    ExternalVolumeFilter,
    NodeFilter,
    external_volumes,
    node_filters_for_task,
    placement_filters,
)
from manager.scheduling.scheduler.host_items import ReadOnlyPathFilter
from manager.scheduling.scheduler.obstacles import Obstacle
from manager.scheduling.scheduler.read_only_paths import PathRequirement
from manager.scheduling.scheduler.usage import NodeLoad, compute_node_load, task_reservation
from manager.state.tasks.sidecars import list_live_tasks
from manager.store.base import StoreView


class MemberNeeds(NamedTuple):
    """Holds what a member needs from a node, regardless of that node's load."""

    service: Service
    paths: PathRequirement | None

    def list_filters(self, view: StoreView) -> Iterator[NodeFilter]:
        template = self.service.spec.task_template
        yield from placement_filters(template)
        yield ExternalVolumeFilter(external_volumes(template))
        if self.paths:
            yield ReadOnlyPathFilter(view, self.paths)

    def is_met_by(self, view: StoreView, node: Node) -> bool:
        return all(each.accepts_node(NodeLoad(node)) for each in self.list_filters(view))


class MemberFilter:
    """Applies a filter of another member, and names that member in the explanation."""

    obstacle = Obstacle.MEMBER
    fixed = True

    def __init__(self, name: str, inner: NodeFilter) -> None:
        self._name = name
        self._inner = inner

    def accepts_node(self, load: NodeLoad) -> bool:
        return self._inner.accepts_node(load)

    def explain_rejection(self, count: int, *, alone: bool) -> str:
        return f"for service {self._name}, which runs next to it: {self._inner.explain_rejection(count, alone=alone)}"


def list_member_filters(view: StoreView, members: Sequence[MemberNeeds]) -> list[MemberFilter]:
    return [MemberFilter(member.service.spec.name, each) for member in members for each in member.list_filters(view)]


def has_capacity_for_group(
    view: StoreView, node: Node, root: Task, template: TaskSpec, members: Sequence[MemberNeeds]
) -> bool:
    """Return whether the node has the resources and ports for the root's task and for those of the members that are elsewhere."""
    load = compute_node_load(view, node)
    if not load.services[root.service_id]:  # otherwise, it takes over from its predecessor
        load.add_task(root, task_reservation(template))

    for service in {member.service.id: member.service for member in members}.values():
        spec = service.spec.task_template
        for task in list_live_tasks(view, service):
            if task.node_id == node.id:
                continue
            if not all(each.accepts_node(load) for each in node_filters_for_task(task, spec)):
                return False
            load.add_task(task, task_reservation(spec))
    return True
