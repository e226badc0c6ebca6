"""Starts a new project path on the node with the volume of `.`, which may hold files for it (worker/volumes/project_split.py)."""

from __future__ import annotations

from collections.abc import Mapping

from common.model import Node, Service, TaskSpec
from common.project_paths import root_volume_around
from manager.scheduling.scheduler.filters import node_satisfies_placement
from manager.scheduling.scheduler.pins import find_node_affinity
from manager.state.volumes.volumes import find_volume_placement
from manager.store.base import StoreView


def locate_new_paths(
    view: StoreView, service: Service, slot: int, spec: TaskSpec, locations: Mapping[str, frozenset[str]]
) -> dict[str, frozenset[str]]:
    """Return the node for each new path among a task's volumes. The task's existing data and its constraints take precedence."""
    if any(locations.values()):
        return {}

    located = {}
    for name in filter(root_volume_around, locations):
        root = find_volume_placement(view, root_volume_around(name))
        if root is None or root.pending_removal or find_volume_placement(view, name) is not None:
            continue
        node = view.get(Node, root.primary)
        if node and _can_run_on(view, service, slot, spec, node):
            located[name] = frozenset((node.id,))
    return located


def _can_run_on(view: StoreView, service: Service, slot: int, spec: TaskSpec, node: Node) -> bool:
    required = find_node_affinity(view, service, slot, spec).required
    if required and required.node_id != node.id:
        return False
    return node.spec.availability == "active" and node_satisfies_placement(node, spec)
