"""Computes each node's load: reserved resources, host-mode ports and tasks per service.

Loads are derived from a view and cached across reconciliations. A node's entry is invalidated when the node or one of its tasks
changes.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator

import msgspec

from common.model import Node, PortConfig, Task, TaskSpec, TaskState
from common.model.service import Reservation
from manager.state.tasks.specs import task_spec
from manager.store.base import StoreView

NO_RESERVATION = Reservation()


class NodeLoad(msgspec.Struct):
    """Holds the resources in use on one node. `add_task` updates them while a batch is being scheduled."""

    node: Node
    nano_cpus: int = 0
    memory: int = 0
    tasks: int = 0
    services: Counter[str] = msgspec.field(default_factory=Counter)
    networks: Counter[str] = msgspec.field(default_factory=Counter)  # tasks per network
    ports: set[tuple[str, int]] = msgspec.field(default_factory=set)
    discrete: Counter[str] = msgspec.field(default_factory=Counter)
    named: Counter[tuple[str, str]] = msgspec.field(default_factory=Counter)  # tasks per (kind, value)

    def add_task(self, task: Task, reservation: Reservation) -> None:
        self.nano_cpus += reservation.nano_cpus
        self.memory += reservation.memory_bytes
        self.tasks += 1
        self.services[task.service_id] += 1
        for network in overlay_network_ids(task):
            self.networks[network] += 1
        if task.endpoint_ports:
            self.ports.update(port_keys(task.endpoint_ports))
        for resource in task.assigned_generic_resources:
            if resource.named:
                self.named[resource.named.kind, resource.named.value] += 1
            elif resource.discrete:
                self.discrete[resource.discrete.kind] += resource.discrete.value


class NodeLoadCache:
    """Caches the loads of all nodes.

    A scheduled task is counted before it is committed. `assume_task_assigned` records it, and `task_changed` matches it with the store
    event that follows. If no event arrives before the next pass, the task was not committed.
    """

    def __init__(self) -> None:
        self._loads: dict[str, NodeLoad] = {}
        self._all: list[NodeLoad] | None = None  # None after an invalidation
        self._assumed: dict[str, str] = {}

    def invalidate(self, node_id: str) -> None:
        self._loads.pop(node_id, None)
        self._all = None

    def clear(self) -> None:
        """Drop everything, because events may have been missed."""
        self._loads, self._all, self._assumed = {}, None, {}

    def assume_task_assigned(self, task: Task) -> None:
        self._assumed[task.id] = task.node_id

    def task_changed(self, task: Task) -> None:
        """Record that a task started or stopped holding resources on its node."""
        if self._assumed.pop(task.id, None) != task.node_id:
            self.invalidate(task.node_id)

    def discard_uncommitted_tasks(self) -> None:
        """Invalidate the nodes of assumed tasks that were never committed."""
        for node_id in self._assumed.values():
            self.invalidate(node_id)
        self._assumed.clear()

    def node_loads(self, view: StoreView) -> list[NodeLoad]:
        """Return the load of every node. The same list is returned until the next invalidation."""
        if self._all is None:
            self._all = [self._cached_load(view, node) for node in view.all(Node)]
        return self._all

    def _cached_load(self, view: StoreView, node: Node) -> NodeLoad:
        load = self._loads.get(node.id)
        if load is None:
            load = self._loads[node.id] = compute_node_load(view, node)
        return load


def compute_node_load(view: StoreView, node: Node) -> NodeLoad:
    load = NodeLoad(node)
    for task in view.find(Task, "node", node.id):
        if holds_resources(task):
            load.add_task(task, task_reservation(task_spec(view, task)))
    return load


def holds_resources(task: Task) -> bool:
    """Return whether the task holds resources on its node, which it does from assignment until its container exits."""
    return TaskState.ASSIGNED.order <= task.status.state.order < TaskState.COMPLETE.order


def overlay_network_ids(task: Task) -> Iterator[str]:
    """Yield the IDs of the overlay networks on which the task uses a bridge port. Node-local networks are not tracked."""
    return (attachment.network_id for attachment in task.networks_attachments if attachment.addresses)


def task_reservation(spec: TaskSpec | None) -> Reservation:
    return (spec.resources.reservations if spec and spec.resources else None) or NO_RESERVATION


def port_keys(ports: Iterable[PortConfig]) -> list[tuple[str, int]]:
    return [(port.protocol, port.published_port) for port in ports if port.published_port]
