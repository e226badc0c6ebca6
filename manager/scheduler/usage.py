"""What each node already carries: reserved resources, host-mode ports, tasks per service. Derived from a view.

Kept over reconciliations and forgotten node by node when one of a node's tasks changes; never a source of truth.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator

import msgspec

from common.model import Node, PortConfig, Task, TaskSpec, TaskState
from common.model.service import Reservation
from common.model.shared import GenericResource
from manager.state.specs import task_spec
from manager.store.base import View

NO_RESERVATION = Reservation()


class NodeLoad(msgspec.Struct):
    """One node's load. `place` adds a task to it while a batch is being placed."""

    node: Node
    nano_cpus: int = 0
    memory: int = 0
    tasks: int = 0
    services: Counter[str] = msgspec.field(default_factory=Counter)
    networks: Counter[str] = msgspec.field(default_factory=Counter)  # tasks on each
    ports: set[tuple[str, int]] = msgspec.field(default_factory=set)
    discrete: Counter[str] = msgspec.field(default_factory=Counter)
    named: set[tuple[str, str]] = msgspec.field(default_factory=set)

    def add_task(self, task: Task, wanted: Reservation) -> None:
        self.nano_cpus += wanted.nano_cpus
        self.memory += wanted.memory_bytes
        self.tasks += 1
        self.services[task.service_id] += 1
        for network in overlay_network_ids(task):
            self.networks[network] += 1
        if task.endpoint_ports:
            self.ports.update(port_keys(task.endpoint_ports))
        for resource in task.assigned_generic_resources:
            if resource.named:
                self.named.add((resource.named.kind, resource.named.value))
            elif resource.discrete:
                self.discrete[resource.discrete.kind] += resource.discrete.value


class NodeLoadCache:
    """The loads of all nodes.

    A task that was placed is counted before its commit: `expect` says so, and `changed` tells whether the event that
    comes back was expected. What has not come back when the next look begins was not committed.
    """

    def __init__(self) -> None:
        self._loads: dict[str, NodeLoad] = {}
        self._all: list[NodeLoad] | None = None  # as long as none was forgotten
        self._assumed: dict[str, str] = {}

    def invalidate(self, node_id: str) -> None:
        """The node changed, came or went, or carries other tasks than it was known to."""
        self._loads.pop(node_id, None)
        self._all = None

    def clear(self) -> None:
        """Changes may have been missed."""
        self._loads, self._all, self._assumed = {}, None, {}

    def assume(self, task: Task) -> None:
        self._assumed[task.id] = task.node_id

    def task_changed(self, task: Task) -> None:
        """A task began or ceased to take its node's resources."""
        if self._assumed.pop(task.id, None) != task.node_id:
            self.invalidate(task.node_id)

    def discard_assumed(self) -> None:
        """Forget what was expected and did not happen."""
        for node_id in self._assumed.values():
            self.invalidate(node_id)
        self._assumed.clear()

    def node_loads(self, view: View) -> list[NodeLoad]:
        """The load of every node, the same list until one is forgotten."""
        if self._all is None:
            self._all = [self._cached_load(view, node) for node in view.all(Node)]
        return self._all

    def _cached_load(self, view: View, node: Node) -> NodeLoad:
        found = self._loads.get(node.id)
        if found is None:
            found = self._loads[node.id] = _compute_load(view, node)
        return found


def _compute_load(view: View, node: Node) -> NodeLoad:
    load = NodeLoad(node)
    for task in view.find(Task, "node", node.id):
        if holds_resources(task):
            load.add_task(task, task_reservation(task_spec(view, task)))
    return load


def holds_resources(task: Task) -> bool:
    """Whether the task takes its node's resources: until its container has ended."""
    return TaskState.ASSIGNED.order <= task.status.state.order < TaskState.COMPLETE.order


def overlay_network_ids(task: Task) -> Iterator[str]:
    """The networks whose bridge the task takes a port of; of nodes' own networks nothing is known here."""
    return (attachment.network_id for attachment in task.networks_attachments if attachment.addresses)


def task_reservation(spec: TaskSpec | None) -> Reservation:
    return (spec.resources.reservations if spec and spec.resources else None) or NO_RESERVATION


def port_keys(ports: Iterable[PortConfig]) -> list[tuple[str, int]]:
    return [(port.protocol, port.published_port) for port in ports if port.published_port]


def claim_generic_resources(load: NodeLoad, wanted: list[GenericResource]) -> list[GenericResource] | None:
    """Choose generic resources of the node for a task that wants so many of each kind; None where there are too few."""
    claimed: list[GenericResource] = []
    for want in wanted:
        kind, count = resource_kind(want), want.discrete.value if want.discrete else 1
        offers = [offer for offer in load.node.description.resources.generic_resources if resource_kind(offer) == kind]
        chosen = _claim_named(load, offers, count) or _claim_discrete(load, offers, kind, count)
        if chosen is None:
            return None
        claimed.extend(chosen)
    return claimed


def free_generic_resources(load: NodeLoad, kind: str) -> int:
    """How many of the node's generic resources of this kind no task has."""
    offers = [offer for offer in load.node.description.resources.generic_resources if resource_kind(offer) == kind]
    named = sum((kind, offer.named.value) not in load.named for offer in offers if offer.named)
    return named + sum(offer.discrete.value for offer in offers if offer.discrete) - load.discrete[kind]


def resource_kind(resource: GenericResource) -> str:
    return resource.named.kind if resource.named else resource.discrete.kind if resource.discrete else ""


def _claim_named(load: NodeLoad, offers: list[GenericResource], count: int) -> list[GenericResource] | None:
    free = [offer for offer in offers if offer.named and (offer.named.kind, offer.named.value) not in load.named]
    return free[:count] if len(free) >= count else None


def _claim_discrete(
    load: NodeLoad, offers: list[GenericResource], kind: str, count: int
) -> list[GenericResource] | None:
    total = sum(offer.discrete.value for offer in offers if offer.discrete)
    if total - load.discrete[kind] < count:
        return None
    sample = next(offer for offer in offers if offer.discrete)
    assert sample.discrete is not None
    return [msgspec.structs.replace(sample, discrete=msgspec.structs.replace(sample.discrete, value=count))]
