"""Places a group of identical tasks in one pass, spreading them by placement preferences first and by load second.

Within a branch of the spread tree, the node with the fewest tasks of the service wins. Ties go to the node with the fewest tasks
in total.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable, Sequence

from common.model import Node, TaskSpec
from common.notation.constraints import NODE_ATTRIBUTES
from manager.scheduling.scheduler.usage import NodeLoad

NodePredicate = Callable[[NodeLoad], bool]


class SpreadTreeLeaf:
    """Ranks the nodes within one branch of the spread tree.

    Nodes without a task of the service come first, in input order, which is by load. Only the remaining nodes and the faulty ones
    need a heap.
    """

    def __init__(self, service_id: str, loads: Sequence[NodeLoad], faulty_nodes: frozenset[str]) -> None:
        self._service = service_id
        self._faulty_nodes = faulty_nodes
        ranked = [
            load for load in loads if service_id in load.services or (faulty_nodes and load.node.id in faulty_nodes)
        ]
        self._heap = [self._heap_entry(load) for load in ranked]
        self.count = sum(entry[1] for entry in self._heap)
        heapq.heapify(self._heap)
        self._unused_nodes = (load for load in loads if not self._belongs_in_heap(load))
        self._next_unused = next(self._unused_nodes, None)  # next node that has no task of the service

    def best_node(self, fits: NodePredicate) -> NodeLoad | None:
        """Return the best node that fits. Nodes that do not fit are dropped permanently."""
        while self._next_unused is not None:
            if fits(self._next_unused):
                return self._next_unused
            self._next_unused = next(self._unused_nodes, None)
        while self._heap:
            load = self._heap[0][-1]
            if fits(load):
                return load
            heapq.heappop(self._heap)
        return None

    def record_placement(self) -> None:
        """Record that a task was placed on the node that `best_node` returned."""
        self.count += 1
        if self._next_unused is not None:
            heapq.heappush(self._heap, self._heap_entry(self._next_unused))
            self._next_unused = next(self._unused_nodes, None)
        else:
            heapq.heapreplace(self._heap, self._heap_entry(self._heap[0][-1]))

    def _belongs_in_heap(self, load: NodeLoad) -> bool:
        return self._service in load.services or load.node.id in self._faulty_nodes

    def _heap_entry(self, load: NodeLoad) -> tuple[bool, int, int, str, NodeLoad]:
        return load.node.id in self._faulty_nodes, load.services.get(self._service, 0), load.tasks, load.node.id, load


class SpreadTreeBranch:
    """Groups nodes by the value of one preference label. New tasks go to the group with the fewest tasks of the service."""

    def __init__(self, children: Sequence[SpreadTreeBranch | SpreadTreeLeaf]) -> None:
        self._heap = [(child.count, number, child) for number, child in enumerate(children)]
        heapq.heapify(self._heap)
        self.count: int = sum(child.count for child in children)

    def best_node(self, fits: NodePredicate) -> NodeLoad | None:
        while self._heap:
            load = self._heap[0][-1].best_node(fits)
            if load is not None:
                return load
            heapq.heappop(self._heap)
        return None

    def record_placement(self) -> None:
        self.count += 1
        _, number, child = self._heap[0]
        child.record_placement()
        heapq.heapreplace(self._heap, (child.count, number, child))


def build_spread_tree(
    service_id: str, loads: Sequence[NodeLoad], keys: Sequence[str], faulty: frozenset[str]
) -> SpreadTreeBranch | SpreadTreeLeaf:
    """Group the nodes by the spread descriptors in `keys`, outermost first. `loads` must be sorted by ascending task count."""
    if not keys:
        return SpreadTreeLeaf(service_id, loads, faulty)
    groups: dict[str, list[NodeLoad]] = {}
    for load in loads:
        groups.setdefault(node_label_value(load.node, keys[0]), []).append(load)
    return SpreadTreeBranch([build_spread_tree(service_id, group, keys[1:], faulty) for group in groups.values()])


def spread_labels(spec: TaskSpec) -> list[str]:
    """Return the labels to spread over, outermost first."""
    return [descriptor for descriptor in _descriptors(spec) if _is_label(descriptor)]


def spread_preference_warnings(spec: TaskSpec) -> list[str]:
    """Warn about ignored preferences. Node attributes are ignored silently, because tasks spread over nodes anyway."""
    ignored = [text for text in _descriptors(spec) if not _is_label(text) and text not in NODE_ATTRIBUTES]
    return [
        f"placement preference {text!r} has no effect: use node.labels.<key> or engine.labels.<key>" for text in ignored
    ]


def _descriptors(spec: TaskSpec) -> list[str]:
    preferences = spec.placement.preferences if spec.placement else ()
    return [preference.spread.spread_descriptor for preference in preferences if preference.spread]


def _is_label(descriptor: str) -> bool:
    group, _, key = descriptor.partition(".labels.")
    return bool(key) and group in ("node", "engine")


def node_label_value(node: Node, descriptor: str) -> str:
    """Return the node's value for node.labels.<key> or engine.labels.<key>. A missing label yields "", which forms its own branch."""
    group, _, key = descriptor.partition(".labels.")
    labels = node.spec.labels if group == "node" else node.description.engine.labels
    return labels.get(key, "")
