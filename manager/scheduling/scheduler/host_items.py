"""Decides which nodes suit a task of a `shoal up` service, given its host items (common/specs/host_items.py).

Every node reports the state of all services' items (worker/agent/volumes/host_paths.py). The rules are:

1. A slot keeps the read-only paths that it had on its last node (manager/scheduling/scheduler/read_only_paths.py).
2. Any other item is required if an eligible node has it. A writable path counts only if it has content.
3. The items of a hard-linked group apply to all of its members, because the first task that starts decides for the others.
4. Items are considered in order of importance, and empty paths last. One is dropped if no node has it together with the earlier ones.
5. A node that has not reported an item is not excluded. It ranks below the nodes that have the item, and above those that lack it.
   The scheduler waits up to REPORT_TIMEOUT for the report.
6. The node on which the slot has already started without a read-only path is not excluded either.
7. An empty writable path is not required, but a node on which a user has created it ranks above those that lack it.

Pins and existing volumes take precedence over all of this (manager/scheduling/scheduler/pins.py).
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from datetime import timedelta
from typing import NamedTuple

from common.compose.runtime_policy import runtime_policy
from common.model import Node, Service, SlotPin, Task, TaskSpec
from common.model.slot_pin import PATH_EMPTY, PATH_MISSING, PATH_NON_EMPTY
from common.specs.host_items import HostItem, ItemKind, list_container_items
from manager.scheduling.scheduler.filters import (
    ExternalVolumeFilter,
    NodeFilter,
    external_volumes,
    node_satisfies_placement,
)
from manager.scheduling.scheduler.obstacles import Obstacle
from manager.scheduling.scheduler.read_only_paths import PathRequirement, find_path_requirement
from manager.scheduling.scheduler.usage import NodeLoad
from manager.state.lookup import node_name, summarize_names
from manager.state.tasks.slots import desired_replicas
from manager.state.volumes.colocation import SERVICE_LINKS, ColocationGroup, find_group
from manager.state.volumes.slot_pins import current_slot_pin, without_shared_paths
from manager.state.volumes.volumes import find_volume_placement, nodes_with_volume
from manager.store.base import StoreView
from manager.store.host_path_keys import declared_host_items

REPORT_TIMEOUT = timedelta(seconds=5)  # from the task's creation
_RANKS = {PATH_MISSING: 0, PATH_EMPTY: 1, PATH_NON_EMPTY: 2}
_PRESENT, _UNKNOWN, _EMPTY, _ABSENT = range(4)


class ItemRequirement(NamedTuple):
    """Holds what a task needs from its node.

    - `recorded`: the result of rule 1.
    - `states`: the state that each of the other required items must at least have.
    - `own_items`: the service's own items. Only they are named in messages, because the others may belong to another stack.
    - `pin`: locates the slot, if it has started.
    - `candidates`: the eligible nodes that pass rule 1.
    - `group_items`: the items of the whole group, required or not, in order of importance.
    """

    recorded: PathRequirement | None
    states: dict[HostItem, str]
    own_items: Sequence[HostItem] = ()
    pin: SlotPin | None = None
    candidates: Sequence[Node] = ()
    group_items: Sequence[HostItem] = ()

    def accepts(self, node: Node) -> bool:
        if self.recorded and self.recorded.find_lacking_path(node):
            return False
        return self._find_lacking_item(node) is None

    def is_confirmed_on(self, node: Node) -> bool:
        """Return whether the node has reported all required items."""
        return all(_has_item(node, item, state) for item, state in self.states.items())

    def rank_node(self, node: Node) -> tuple[int, ...]:
        """Apply rules 5 and 7. Lower is better."""
        return tuple(self._rank_item(node, item) for item in self.group_items)

    def _rank_item(self, node: Node, item: HostItem) -> int:
        if item.key not in node.description.host_paths:
            return _UNKNOWN
        if item in self.states and _has_item(node, item, self.states[item]):
            return _PRESENT
        if item.kind is ItemKind.WRITABLE_PATH and _has_item(node, item, PATH_EMPTY):
            return _EMPTY
        return _ABSENT

    def is_known_to_lack_item(self, node: Node) -> bool:
        return any(_lacks_item(node, item, state) for item, state in self.states.items())

    def list_holders(self) -> list[Node]:
        return [node for node in self.candidates if self.is_confirmed_on(node)] if self.states else []

    def locate(self) -> list[str]:
        """Return the IDs of the nodes that a rejected task waits for."""
        holders = [node.id for node in self.list_holders()]
        return [*holders, self.recorded.pin.node_id] if self.recorded else holders

    def explain_rejection(self, view: StoreView, node: Node) -> str:
        item = self._find_lacking_item(node)
        holders = summarize_names(sorted(map(_describe_holder, self.list_holders())))
        if item not in self.own_items:
            return f"it runs together with a service that needs a host path, device or image on {holders}"
        return f"{item} is on {holders}: provide it on another node to run the task there"

    def _find_lacking_item(self, node: Node) -> HostItem | None:
        for item, state in self.states.items():
            if _lacks_item(node, item, state) and not self._has_started_without(node, item):
                return item
        return None

    def _has_started_without(self, node: Node, item: HostItem) -> bool:
        pin = self.pin
        if pin is None or pin.node_id != node.id:
            return False
        return item.kind is ItemKind.READ_ONLY_PATH and item.name in pin.read_only_paths


class ReadOnlyPathFilter:
    """Applies rule 1."""

    fixed = True

    def __init__(
        self, view: StoreView, requirement: PathRequirement, obstacle: Obstacle = Obstacle.READ_ONLY_PATH
    ) -> None:
        self.obstacle = obstacle
        self._view = view
        self._requirement = requirement
        self._first_lacking_path = ""

    def accepts_node(self, load: NodeLoad) -> bool:
        path = self._requirement.find_lacking_path(load.node)
        self._first_lacking_path = self._first_lacking_path or path
        return not path

    def explain_rejection(self, count: int, *, alone: bool) -> str:
        return self._requirement.explain(self._view, self._first_lacking_path)


class KnownMissingPathFilter(ReadOnlyPathFilter):
    """Applies rule 1 only to the paths that the node has reported."""

    def accepts_node(self, load: NodeLoad) -> bool:
        return not self._requirement.is_known_to_lack_path(load.node) or super().accepts_node(load)


class StartItemFilter:
    """Rejects the nodes that have reported a device or an image as missing."""

    obstacle = Obstacle.HOST_ITEM
    fixed = True

    def __init__(self, item: HostItem) -> None:
        self._item = item

    def accepts_node(self, load: NodeLoad) -> bool:
        return not count_missing_items(load.node, (self._item,))

    def explain_rejection(self, count: int, *, alone: bool) -> str:
        return f"{self._item} is missing"


class HostItemFilter:
    """Applies the rules after the first."""

    obstacle = Obstacle.HOST_ITEM
    fixed = True

    def __init__(self, view: StoreView, requirement: ItemRequirement) -> None:
        self._view = view
        self._requirement = requirement._replace(recorded=None)
        self._rejected: list[Node] = []

    def accepts_node(self, load: NodeLoad) -> bool:
        is_accepted = self._requirement.accepts(load.node)
        if not is_accepted:
            self._rejected.append(load.node)
        return is_accepted

    def explain_rejection(self, count: int, *, alone: bool) -> str:
        return self._requirement.explain_rejection(self._view, self._rejected[0])


def list_item_filters(view: StoreView, requirement: ItemRequirement) -> Iterator[NodeFilter]:
    if requirement.recorded:
        yield ReadOnlyPathFilter(view, requirement.recorded)
    if requirement.states:
        yield HostItemFilter(view, requirement)


def find_item_requirement(view: StoreView, service: Service, slot: int, template: TaskSpec) -> ItemRequirement | None:
    """Return what a node needs to run the slot's next task, or None if it needs nothing."""
    recorded = find_path_requirement(view, service, slot, template)
    group = find_group(view, service, SERVICE_LINKS)
    own_items = _list_local_items(view, service, template)
    items = {*own_items, *list_items(view, group.services[1:])}
    if recorded:
        items -= {HostItem(ItemKind.READ_ONLY_PATH, path) for path in recorded.states}
    if not items:
        return ItemRequirement(recorded, {}) if recorded else None

    eligible = _find_eligible_nodes(view, group, template)
    candidates = [node for node in eligible if not recorded or not recorded.find_lacking_path(node)]
    states = select_required_states(items, candidates)
    pin = current_slot_pin(view, service, slot)
    return ItemRequirement(recorded, states, own_items, pin, candidates, sorted(items))


def list_items(view: StoreView, services: Iterable[Service]) -> set[HostItem]:
    """Return the items of those services that have tasks to run."""
    active = (service for service in services if desired_replicas(service.spec.mode))
    return {item for service in active for item in _list_local_items(view, service, service.spec.task_template)}


def list_start_items(service: Service) -> list[HostItem]:
    """Return the image and the devices without which the service's tasks cannot start."""
    container = service.spec.task_template.container_spec
    if container is None or not runtime_policy(service.spec.labels).is_deployed_with_project:
        return []
    return [item for item in list_container_items(container) if item.name not in service.image_copies]


def has_start_item(node: Node, item: HostItem) -> bool:
    return _has_item(node, item, PATH_NON_EMPTY)


def count_missing_items(node: Node, items: Iterable[HostItem]) -> int:
    return sum(node.description.host_paths.get(item.key) == PATH_MISSING for item in items)


def select_required_states(items: Iterable[HostItem], nodes: Sequence[Node]) -> dict[HostItem, str]:
    """Apply rules 2 and 4. At least one of the nodes has everything in the result."""
    ordered = sorted(items)
    needs = [(item, PATH_NON_EMPTY) for item in ordered]
    needs += [(item, PATH_EMPTY) for item in ordered if item.kind is ItemKind.READ_ONLY_PATH]

    states: dict[HostItem, str] = {}
    for item, state in needs:
        if item not in states and (holders := [node for node in nodes if _has_item(node, item, state)]):
            states[item] = state
            nodes = holders
    return states


def is_report_outstanding(nodes: Sequence[Node], items: Collection[HostItem]) -> bool:
    """Return whether there is a choice of nodes, and one of them is about to report an item."""
    if len(nodes) < 2:
        return False
    connected = (node for node in nodes if node.status.is_in_service and not node.status.is_cut_off)
    return any(_will_report(node, item) for node in connected for item in items)


def _will_report(node: Node, item: HostItem) -> bool:
    description = node.description
    if item.key in description.host_paths:
        return False
    return description.unchecked_host_paths is not None and item.key not in description.unchecked_host_paths


def _has_item(node: Node, item: HostItem, state: str) -> bool:
    reported = node.description.host_paths.get(item.key, PATH_MISSING)
    return _RANKS.get(reported, 0) >= _RANKS[state]


def _lacks_item(node: Node, item: HostItem, state: str) -> bool:
    return item.key in node.description.host_paths and not _has_item(node, item, state)


def _list_local_items(view: StoreView, service: Service, template: TaskSpec) -> list[HostItem]:
    """Return the items, except for shared paths and for imported images, which every node can get."""
    items = declared_host_items(service.spec, template)
    if not items:
        return []
    local = without_shared_paths(view, (item.key for item in items))
    return [item for item in items if item.key in local and item.name not in service.image_copies]


def _find_eligible_nodes(view: StoreView, group: ColocationGroup, template: TaskSpec) -> list[Node]:
    """Return the nodes that the task could use if it had no items, however full they are, and even if they are down.

    The task goes to a node that suits its whole group, and has the group's volumes, if there is one.
    """
    nodes = [
        node for node in view.all(Node) if _suits(node, template) and is_node_in_use(view, group.services[0], node)
    ]
    others = [member.spec.task_template for member in group.services[1:]]
    nodes = [node for node in nodes if all(_suits(node, other) for other in others)] or nodes
    primaries = {*_find_primaries(view, group)}
    return [node for node in nodes if node.id in primaries] or nodes


def _suits(node: Node, template: TaskSpec) -> bool:
    has_volumes = ExternalVolumeFilter(external_volumes(template)).accepts_node(NodeLoad(node))
    return has_volumes and node_satisfies_placement(node, template)


def is_node_in_use(view: StoreView, service: Service, node: Node) -> bool:
    """Return False for a drained or paused node, unless the service has run there. It then waits for the maintenance to end."""
    if node.spec.availability == "active":
        return True
    return any(task.service_id == service.id for task in view.find(Task, "node", node.id))


def _find_primaries(view: StoreView, group: ColocationGroup) -> Iterator[str]:
    for name in group.volumes:
        placement = find_volume_placement(view, name)
        if placement and nodes_with_volume(view, name, ""):
            yield placement.move_target or placement.primary


def _describe_holder(node: Node) -> str:
    if node.status.state != "ready":
        return f"node {node_name(node)} ({node.status.state})"
    return f"node {node_name(node)}"
