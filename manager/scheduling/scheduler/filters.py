"""Defines the filters that exclude nodes from running a task. manager/scheduling/scheduler/eligibility.py combines them.

A filter instance serves one group of identical tasks. `accepts_node` tests a node, and `explain_rejection` describes why `count` nodes
were rejected. `alone` is true if no node was rejected for any other reason.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Container, Iterable, Iterator, Mapping
from functools import cached_property
from typing import Protocol

from common.limits import MAX_NETWORK_TASKS
from common.model import Node, PortConfig, Service, Task, TaskSpec, TaskState
from common.model.list_index import find_entries
from common.model.service import NodePin, Placement
from common.model.shared import Mount, Platform
from manager.scheduling.scheduler.devices import (
    DeviceFilter,
    NvidiaRuntimeFilter,
    device_requests,
    nvidia_runtime_requests,
)
from manager.scheduling.scheduler.obstacles import Obstacle
from manager.scheduling.scheduler.resources import ResourceFilter
from manager.scheduling.scheduler.usage import (
    NO_RESERVATION,
    NodeLoad,
    overlay_network_ids,
    port_keys,
    task_reservation,
)
from manager.state.constraints import fits_platform, format_platform, parse_constraint

_UNCONSTRAINED = Placement()


class NodeFilter(Protocol):
    obstacle: Obstacle
    fixed: bool  # placing more tasks of the group on a node cannot change the result

    def accepts_node(self, load: NodeLoad) -> bool: ...

    def explain_rejection(self, count: int, *, alone: bool) -> str: ...


def is_schedulable(load: NodeLoad) -> bool:
    """Return whether the node accepts new tasks at all. This is checked once per pass."""
    status = load.node.status
    return status.is_in_service and not status.is_cut_off and load.node.spec.availability == "active"


class ConstraintFilter:
    obstacle = Obstacle.PLACEMENT
    fixed = True

    def __init__(self, texts: Iterable[str]) -> None:
        self._constraints = {text: parse_constraint(text) for text in texts}
        self._unmet: dict[str, None] = {}

    def accepts_node(self, load: NodeLoad) -> bool:
        unmet = [text for text, constraint in self._constraints.items() if not constraint.allows(load.node)]
        self._unmet |= dict.fromkeys(unmet)
        return not unmet

    def explain_rejection(self, count: int, *, alone: bool) -> str:
        unmet = " and ".join(text for text in self._constraints if text in self._unmet)
        return (
            f"no node satisfies {unmet}"
            if alone
            else f"constraint {unmet} not satisfied on {_format_node_count(count)}"
        )


class PlatformFilter:
    obstacle = Obstacle.IMAGE_PLATFORM
    fixed = True

    def __init__(self, platforms: list[Platform]) -> None:
        self._platforms = platforms
        self._rejected_platforms: set[str] = set()

    def accepts_node(self, load: NodeLoad) -> bool:
        fits = fits_platform(load.node, self._platforms)
        if not fits:
            self._rejected_platforms.add(format_platform(load.node.description.platform))
        return fits

    def explain_rejection(self, count: int, *, alone: bool) -> str:
        supported = " or ".join(map(format_platform, self._platforms))
        return (
            f"unsupported platform {' or '.join(sorted(self._rejected_platforms))} on {_format_node_count(count)}: "
            f"the image requires {supported}"
        )


class DeclaredPlatformFilter:
    """Requires the service's `platform`, if it has one. Unlike the image's platforms, that never evicts a task."""

    obstacle = Obstacle.DECLARED_PLATFORM
    fixed = True

    def __init__(self, service: Service) -> None:
        self._name = service.spec.name
        self._platforms = [service.platform] if service.platform else []

    def accepts_node(self, load: NodeLoad) -> bool:
        return fits_platform(load.node, self._platforms)

    def explain_rejection(self, count: int, *, alone: bool) -> str:
        platform = format_platform(self._platforms[0])
        return f"service {self._name} has `platform: {platform}`, which excludes {_format_node_count(count)}"


class PinnedNodeFilter:
    fixed = True

    def __init__(self, pin: NodePin, obstacle: Obstacle = Obstacle.PLACEMENT) -> None:
        self.obstacle = obstacle
        self._pin = pin

    def accepts_node(self, load: NodeLoad) -> bool:
        return load.node.id == self._pin.node_id

    def explain_rejection(self, count: int, *, alone: bool) -> str:
        return self._pin.reason or f"task is pinned to node {self._pin.node_id}"


class HostPortFilter:
    """Requires the task's host-mode ports to be free on the node."""

    obstacle = Obstacle.CAPACITY
    fixed = False

    def __init__(self, ports: Iterable[PortConfig]) -> None:
        self._ports = port_keys(ports)
        self._conflicts: set[tuple[str, int]] = set()

    def accepts_node(self, load: NodeLoad) -> bool:
        taken = load.ports.intersection(self._ports)
        self._conflicts |= taken
        return not taken

    def explain_rejection(self, count: int, *, alone: bool) -> str:
        ports = ", ".join(f"{port}/{protocol}" for protocol, port in sorted(self._conflicts))
        return f"host-mode port {ports} already in use on {_format_node_count(count)}"


class NetworkCapacityFilter:
    """Requires the node to be below the task limit on each of the task's networks."""

    obstacle = Obstacle.CAPACITY
    fixed = False

    def __init__(self, network_ids: Iterable[str]) -> None:
        self._network_ids = [*network_ids]

    def accepts_node(self, load: NodeLoad) -> bool:
        return all(load.networks[id] < MAX_NETWORK_TASKS for id in self._network_ids)

    def explain_rejection(self, count: int, *, alone: bool) -> str:
        return f"limit of {MAX_NETWORK_TASKS} tasks per network reached on {_format_node_count(count)}"


class ExternalVolumeFilter:
    """Requires the task's external volumes, which nodes never create, to exist on the node."""

    obstacle = Obstacle.EXTERNAL_VOLUME
    fixed = True

    def __init__(self, names: Iterable[str]) -> None:
        self._names = frozenset(names)

    def accepts_node(self, load: NodeLoad) -> bool:
        volumes = load.node.description.volumes
        return volumes is None or self._names.issubset(volumes)

    def explain_rejection(self, count: int, *, alone: bool) -> str:
        names = ", ".join(sorted(self._names))
        return (
            f"external volume {names} not found on any node"
            if alone
            else f"external volume {names} not found on {_format_node_count(count)}"
        )


class VolumeLocalityFilter:
    """Requires the node to have the data of the task's volumes, unless no node has it yet. `volume_nodes` maps names to node IDs."""

    obstacle = Obstacle.VOLUME
    fixed = False

    def __init__(
        self,
        volume_nodes: Mapping[str, frozenset[str]],
        explain_location: Callable[[str, Iterable[str]], str] = lambda name, ids: (
            f"volume {name} is on {', '.join(ids)}"
        ),
    ) -> None:
        self.volume_nodes = dict(volume_nodes)
        self._explain_location = explain_location
        self.missing_volumes: dict[str, None] = {}

    def accepts_node(self, load: NodeLoad) -> bool:
        missing = [name for name, nodes in self.volume_nodes.items() if nodes and load.node.id not in nodes]
        self.missing_volumes |= dict.fromkeys(missing)
        return not missing

    def pin_to_node(self, node_id: str) -> None:
        """Record that a task was placed on the node, so that the remaining tasks follow the data."""
        self.volume_nodes = dict.fromkeys(self.volume_nodes, frozenset((node_id,)))

    def explain_rejection(self, count: int, *, alone: bool) -> str:
        return "; ".join(self._explain_location(name, self.volume_nodes[name]) for name in self.missing_volumes)


class MaxReplicasFilter:
    obstacle = Obstacle.CAPACITY
    fixed = False

    def __init__(self, service_id: str, limit: int) -> None:
        self._service = service_id
        self._limit = limit

    def accepts_node(self, load: NodeLoad) -> bool:
        return load.services[self._service] < self._limit

    def explain_rejection(self, count: int, *, alone: bool) -> str:
        tasks = "1 task" if self._limit == 1 else f"{self._limit} tasks"
        return f"max replicas per node limit reached: {_format_node_count(count)} {'has' if count == 1 else 'have'} {tasks}"


class ExemptingFilter:
    """Applies another filter to all nodes but those with the given IDs."""

    def __init__(self, inner: NodeFilter, exempt_ids: Container[str]) -> None:
        self.obstacle = inner.obstacle
        self.fixed = inner.fixed
        self._inner = inner
        self._exempt_ids = exempt_ids

    def accepts_node(self, load: NodeLoad) -> bool:
        return load.node.id in self._exempt_ids or self._inner.accepts_node(load)

    def explain_rejection(self, count: int, *, alone: bool) -> str:
        return self._inner.explain_rejection(count, alone=alone)


def placement_filters(spec: TaskSpec) -> Iterator[NodeFilter]:
    """Yield the filters that define a service's eligible nodes.

    Global services run only on eligible nodes, and tasks are evicted from a node that becomes ineligible (`may_stay_on_node`).
    """
    placement = spec.placement or _UNCONSTRAINED
    if placement.constraints:
        yield ConstraintFilter(placement.constraints)
    if placement.platforms:
        yield PlatformFilter(placement.platforms)
    if placement.pinned and not placement.pinned.optional:
        yield PinnedNodeFilter(placement.pinned)
    if requests := device_requests(spec):
        yield DeviceFilter(requests)
    if requests := nvidia_runtime_requests(spec):
        yield NvidiaRuntimeFilter(requests)


def external_volumes(spec: TaskSpec) -> list[str]:
    """Return the names of the spec's external volumes, excluding templated names."""
    mounts = spec.container_spec.mounts if spec.container_spec else ()
    external = find_entries(mounts, _classify_mount, "external")  # this is called for each of a service's volumes
    return [mount.source for mount in external if "{{" not in mount.source]


def _classify_mount(mount: Mount) -> str:
    return "external" if mount.external else ""


def node_satisfies_placement(node: Node, spec: TaskSpec) -> bool:
    """Return whether the node satisfies the spec's placement rules. `Eligibility` decides whether it can run a task."""
    return all(filter.accepts_node(NodeLoad(node)) for filter in placement_filters(spec))


def needs_global_task(node: Node, service: Service, spec: TaskSpec) -> bool:
    """Return whether a global service or job gets a task on a node that has none. An image without its `platform` overrules that."""
    image_platforms = map(format_platform, (spec.placement or _UNCONSTRAINED).platforms)
    if (
        service.platform
        and format_platform(service.platform) in image_platforms
        and not fits_platform(node, [service.platform])
    ):
        return False
    return node_satisfies_placement(node, spec)


def may_stay_on_node(node: Node, task: Task, spec: TaskSpec) -> bool:
    """Return whether an assigned task is allowed to keep its node.

    A running container keeps its devices even if their CDI spec disappears, as it does while the spec is regenerated.
    """
    filters = placement_filters(spec)
    if task.status.state in (TaskState.STARTING, TaskState.RUNNING):
        filters = (filter for filter in filters if not isinstance(filter, DeviceFilter))
    return all(filter.accepts_node(NodeLoad(node)) for filter in filters)


def node_filters_for_task(task: Task, spec: TaskSpec) -> Iterator[NodeFilter]:
    """Yield the filters for a new task, except for the `is_schedulable` check.

    Placement filters come first, because free resources are only worth reporting for nodes that are otherwise eligible.
    """
    yield from placement_filters(spec)
    if (reservation := task_reservation(spec)) != NO_RESERVATION:
        yield ResourceFilter(reservation)
    if task.endpoint_ports:
        yield HostPortFilter(task.endpoint_ports)
    if networks := [*overlay_network_ids(task)]:
        yield NetworkCapacityFilter(networks)
    if external := external_volumes(spec):
        yield ExternalVolumeFilter(external)
    if spec.placement and spec.placement.max_replicas:
        yield MaxReplicasFilter(task.service_id, spec.placement.max_replicas)


class NodeFilterPipeline:
    """Runs nodes through the filters while a group is being placed, and counts each filter's rejections for the error message.

    `unschedulable` is consumed only when `rejection_reason` is read.
    """

    def __init__(self, filters: Iterable[NodeFilter], unschedulable: Iterable[NodeLoad]) -> None:
        self._filters = [*filters]
        self._dynamic_filters = [filter for filter in self._filters if not filter.fixed]
        self._passed: set[str] = set()
        self._rejections: Counter[NodeFilter] = Counter()
        self._unschedulable = unschedulable

    def fits(self, load: NodeLoad) -> bool:
        id = load.node.id
        for filter in self._dynamic_filters if id in self._passed else self._filters:
            if not filter.accepts_node(load):
                self._rejections[filter] += 1
                return False
        self._passed.add(id)
        return True

    @cached_property
    def rejection_reason(self) -> str:
        """The error message for a task that fits on no node. It is cached, so read it only after all nodes have been rejected."""
        unschedulable = Counter(map(describe_availability, self._unschedulable))
        alone = len(self._rejections) + len(unschedulable) == 1
        reasons = [filter.explain_rejection(count, alone=alone) for filter, count in self._rejections.most_common()]
        reasons += [
            f"{_format_node_count(count)} {'is' if count == 1 else 'are'} {state}"
            for state, count in unschedulable.most_common()
        ]
        return f"no suitable node ({'; '.join(reasons)})" if reasons else "no suitable node"


def describe_availability(load: NodeLoad) -> str:
    """Name the state that keeps a node from accepting tasks."""
    if load.node.status.state != "ready":
        return load.node.status.state
    if load.node.status.is_cut_off:
        return "unreachable"
    if load.node.status.shutdown:
        return "shutting down"
    return {"pause": "paused", "drain": "drained"}[load.node.spec.availability]


def _format_node_count(count: int) -> str:
    return "1 node" if count == 1 else f"{count} nodes"
