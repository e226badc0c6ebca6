"""Chooses a node for each task in a group of identical tasks.

The first rule that yields a node applies:

1. The node that has the task's data, if the task is not pinned to it anyway, or else the best node that it prefers, or else
   the node on which its slot was stopped, or else the node that has pulled its image for a drain.
2. The best node in the spread tree that has idle GPUs, if the task requests a number of GPUs.
3. The best node that has the image, if the slot's node is down or shutting down, and other nodes stand by for the service.
4. The best node in the spread tree.

Rules 2 to 4 consider the nodes under disk pressure only if no other node fits, and those that have not reported the task's
host items after them. The root of a sidecar group first tries the nodes with capacity for the whole group.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import filterfalse
from typing import NamedTuple

from common.model import Node, Service, Task, TaskState
from common.specs.bind_mounts import writable_host_paths
from manager.scheduling.scheduler.devices import has_idle_gpus, requests_gpu_count
from manager.scheduling.scheduler.eligibility import Eligibility, TaskGroup
from manager.scheduling.scheduler.filters import (
    NodeFilterPipeline,
    is_schedulable,
)
from manager.scheduling.scheduler.member_filter import has_capacity_for_group
from manager.scheduling.scheduler.placement import SpreadTreeBranch, SpreadTreeLeaf, build_spread_tree, spread_labels
from manager.scheduling.scheduler.standby_nodes import select_standby_nodes
from manager.scheduling.scheduler.usage import NodeLoad
from manager.state.images.image_waits import find_drain_target
from manager.state.images.standby import find_standby_nodes, lacks_standby_image, standby_group
from manager.state.tasks.stopped_tasks import find_stopped_predecessor_node
from manager.state.volumes.volumes import local_volume_names, previous_task_node, previous_volume_location


class _Tier(NamedTuple):
    has_pressure: bool
    loads: Sequence[NodeLoad]
    tree: SpreadTreeBranch | SpreadTreeLeaf


class NodeChooser:
    """Chooses among `ready`, the schedulable subset of `loads`, which is sorted by task count."""

    def __init__(
        self, group: TaskGroup, loads: Sequence[NodeLoad], ready: Sequence[NodeLoad], faulty_nodes: frozenset[str]
    ) -> None:
        first = group.task
        spec = group.template
        self._view = group.view
        self._service_id = first.service_id
        self._spec = spec
        self._ready = ready
        self._faulty_nodes = faulty_nodes
        self._affinity = group.affinity
        self._nodes_with_image: dict[str, list[NodeLoad]] = {}  # cache, by the ID of the lost node
        self._has_unschedulable_nodes = len(ready) < len(loads)
        self._filters = Eligibility(group).create_filters()
        self._pipeline = NodeFilterPipeline(self._filters, filterfalse(is_schedulable, loads))
        has_local_data = bool(local_volume_names(first, spec) or writable_host_paths(spec))
        self._prefers_data = has_local_data and not first.node_id and not group.locality.volume_nodes
        self._prefers_idle_gpus = requests_gpu_count(spec)
        self._tiers = self._build_tiers()
        self._chosen_tree: SpreadTreeBranch | SpreadTreeLeaf | None = None
        self._chosen_node: NodeLoad | None = None

    @property
    def rejection_reason(self) -> str:
        """The error message for a task that got no node."""
        required = self._affinity.required
        if required and self._affinity.awaits_owner:
            return required.reason
        return self._pipeline.rejection_reason

    def choose_node(self, task: Task) -> NodeLoad | None:
        """Return the node for the task. Add the task to its load and call `record_placement` before choosing again."""
        self._chosen_tree = None
        self._chosen_node = self._find_node(task)
        return self._chosen_node

    def record_placement(self) -> None:
        if self._chosen_tree:
            self._chosen_tree.record_placement()
        elif self._chosen_node:
            self._tiers = self._build_tiers()

    def _find_node(self, task: Task) -> NodeLoad | None:
        if load := self._find_node_for_group(task) or self._find_own_node(task):
            return load

        for tier in self._tiers:
            if load := self._find_node_with_idle_gpus(tier) or self._find_standby_node(task, tier):
                return load
            if load := tier.tree.best_node(self._pipeline.fits):
                self._chosen_tree = tier.tree
                return load
        return None

    def _find_node_for_group(self, task: Task) -> NodeLoad | None:
        members = self._affinity.members
        if not members or self._affinity.is_watched_node:
            return None

        def fits_group(load: NodeLoad) -> bool:
            if not self._passes_filters(load):
                return False
            return has_capacity_for_group(self._view, load.node, task, self._spec, members)

        own = self._find_own_node(task)
        if own and fits_group(own):
            return own
        candidates = (self._build_tree(tier.loads).best_node(fits_group) for tier in self._tiers)
        return next(filter(None, candidates), None)

    def _build_tiers(self) -> list[_Tier]:
        """Split the nodes by their host items, and then into those with enough disk space and those under pressure."""
        tiers = []
        for part in self._split_by_items():
            for has_pressure in (False, True):
                loads = [load for load in part if load.node.description.disk_pressure == has_pressure]
                if loads:
                    tiers.append(_Tier(has_pressure, loads, self._build_tree(loads)))
        return tiers

    def _split_by_items(self) -> list[Sequence[NodeLoad]]:
        """Group the nodes by what they have reported about the items, best first."""
        items = self._affinity.items
        if items is None or not items.group_items:
            return [self._ready]
        by_rank: dict[tuple[int, ...], list[NodeLoad]] = {}
        for load in self._ready:
            by_rank.setdefault(items.rank_node(load.node), []).append(load)
        return [by_rank[rank] for rank in sorted(by_rank)]

    def _build_tree(self, loads: Sequence[NodeLoad]) -> SpreadTreeBranch | SpreadTreeLeaf:
        return build_spread_tree(self._service_id, loads, spread_labels(self._spec), self._faulty_nodes)

    def _passes_filters(self, load: NodeLoad) -> bool:
        """Return whether the node is suitable. Rejections do not count toward `rejection_reason`."""
        return all(filter.accepts_node(load) for filter in self._filters)

    def _find_own_node(self, task: Task) -> NodeLoad | None:
        load = self._find_preferred_node() if self._affinity.preferred else None
        if load is None and self._prefers_data:
            load = self._find_node_with_data(task)
        return load or self._find_node_with_stopped_container(task) or self._find_drain_target(task)

    def _find_drain_target(self, task: Task) -> NodeLoad | None:
        node_id = find_drain_target(self._view, task) if self._has_unschedulable_nodes else ""
        if not node_id:
            return None
        return next((load for load in self._ready if load.node.id == node_id and self._passes_filters(load)), None)

    def _find_preferred_node(self) -> NodeLoad | None:
        ids = self._affinity.preferred
        if not self._affinity.is_watched_node:
            ids -= self._faulty_nodes
        for tier in self._tiers:
            preferred = [load for load in tier.loads if load.node.id in ids]
            if best := self._build_tree(preferred).best_node(self._passes_filters):
                return best
        return None

    def _find_node_with_data(self, task: Task) -> NodeLoad | None:
        """Return the preferred node for a task that can start without its data.

        The node that last held the slot's volume or writable bind mount is preferred. If there is no such record, any node qualifies
        that has the volume and runs no other task of the service.
        """
        view, spec = self._view, self._spec
        _, last_node = previous_volume_location(view, task, spec)
        if not last_node and writable_host_paths(spec) and (previous := previous_task_node(view, task)):
            last_node = previous.id
        volumes = local_volume_names(task, spec)
        holders = (
            {last_node} if last_node else {node.id for name in volumes for node in view.find(Node, "volume", name)}
        )
        holders -= self._faulty_nodes
        for load in self._ready if holders else ():
            is_free = bool(last_node) or not load.services[task.service_id]
            if load.node.id in holders and is_free and self._passes_filters(load):
                return load
        return None

    def _find_node_with_stopped_container(self, task: Task) -> NodeLoad | None:
        node_id = find_stopped_predecessor_node(self._view, task)
        if not node_id or node_id in self._faulty_nodes:
            return None
        return next((load for load in self._ready if load.node.id == node_id and self._passes_filters(load)), None)

    def _find_node_with_idle_gpus(self, tier: _Tier) -> NodeLoad | None:
        if not self._prefers_idle_gpus:
            return None
        usable = (load for load in tier.loads if load.node.id not in self._faulty_nodes)
        idle = [load for load in usable if has_idle_gpus(load, self._spec)]
        return self._build_tree(idle).best_node(self._passes_filters)

    def _find_standby_node(self, task: Task, tier: _Tier) -> NodeLoad | None:
        if not self._has_unschedulable_nodes:
            return None
        replaced = self._view.get(Task, task.replaces)
        previous = self._view.get(Node, replaced.node_id) if replaced else previous_task_node(self._view, task)
        if previous is None or (previous.status.is_in_service and not previous.status.is_cut_off):
            return None
        if previous.id not in self._nodes_with_image:
            self._nodes_with_image[previous.id] = self._find_nodes_with_image(previous.id)
        with_image = self._nodes_with_image[previous.id]
        loads = [load for load in with_image if load.node.description.disk_pressure == tier.has_pressure]
        return self._build_tree(loads).best_node(self._passes_filters) if loads else None

    def _find_nodes_with_image(self, lost_node_id: str) -> list[NodeLoad]:
        """Return the usable nodes that stand by for the service or run it. Empty if no node stands by."""
        service = self._view.get(Service, self._service_id)
        if service is None:
            return []
        ids = find_standby_nodes(self._view, standby_group(service))
        ids.update(select_standby_nodes(self._view, service, lost_node_id))
        if not ids - {lost_node_id}:
            return []
        ids -= {load.node.id for load in self._ready if lacks_standby_image(load.node, service.id)}
        tasks = self._view.find(Task, "service", self._service_id)
        ids.update(task.node_id for task in tasks if task.status.state is TaskState.RUNNING)
        ids -= self._faulty_nodes
        return [load for load in self._ready if load.node.id in ids]
