"""What excludes a node from holding a task. Each filter answers check(load), and says what was missing.

A filter is made for one group of equal tasks; `explain(count)` says why `count` nodes did not do, `alone` where no other filter turned
a node away.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import cached_property
from typing import Protocol

from common.limits import MAX_NETWORK_TASKS
from common.model import Node, PortConfig, Task, TaskSpec
from common.model.beyond import required_features
from common.model.service import NodePin, Placement
from common.model.shared import Platform
from manager.scheduler.constraints import fits_platform, normalize_architecture, parse_constraint
from manager.scheduler.resources import ResourceFilter
from manager.scheduler.usage import NO_RESERVATION, NodeLoad, overlay_network_ids, port_keys, task_reservation

_UNCONSTRAINED = Placement()


class NodeFilter(Protocol):
    fixed: bool  # placing more of these tasks on a node does not change the verdict on it

    def check(self, load: NodeLoad) -> bool: ...

    def explain(self, count: int, *, alone: bool) -> str: ...


def is_schedulable(load: NodeLoad) -> bool:
    """Whether the node is ready for new tasks of whatever kind: asked once in a pass."""
    return load.node.status.state == "ready" and load.node.spec.availability == "active"


class ConstraintFilter:
    fixed = True

    def __init__(self, texts: Iterable[str]) -> None:
        self._constraints = {text: parse_constraint(text) for text in texts}
        self._unmet: dict[str, None] = {}

    def check(self, load: NodeLoad) -> bool:
        unmet = [text for text, constraint in self._constraints.items() if not constraint.allows(load.node)]
        self._unmet |= dict.fromkeys(unmet)
        return not unmet

    def explain(self, count: int, *, alone: bool) -> str:
        unmet = " and ".join(text for text in self._constraints if text in self._unmet)
        return f"no node has {unmet}" if alone else f"{_format_node_count(count)} without {unmet}"


class PlatformFilter:
    fixed = True

    def __init__(self, platforms: list[Platform]) -> None:
        self._platforms = platforms
        self._rejected_platforms: set[str] = set()

    def check(self, load: NodeLoad) -> bool:
        fits = fits_platform(load.node, self._platforms)
        if not fits:
            self._rejected_platforms.add(_format_platform(load.node.description.platform))
        return fits

    def explain(self, count: int, *, alone: bool) -> str:
        wanted = " or ".join(map(_format_platform, self._platforms))
        return f"the image is for {wanted}, and {_format_node_count(count)} for {' or '.join(sorted(self._rejected_platforms))}"


class PinnedNodeFilter:
    fixed = True

    def __init__(self, pin: NodePin) -> None:
        self._pin = pin

    def check(self, load: NodeLoad) -> bool:
        return load.node.id == self._pin.node_id

    def explain(self, count: int, *, alone: bool) -> str:
        return self._pin.reason or f"only node {self._pin.node_id} will do"


class HostPortFilter:
    """The ports that the task publishes on its own node are free there."""

    fixed = False

    def __init__(self, ports: Iterable[PortConfig]) -> None:
        self._ports = port_keys(ports)
        self._conflicts: set[tuple[str, int]] = set()

    def check(self, load: NodeLoad) -> bool:
        taken = load.ports.intersection(self._ports)
        self._conflicts |= taken
        return not taken

    def explain(self, count: int, *, alone: bool) -> str:
        ports = ", ".join(f"{port}/{protocol}" for protocol, port in sorted(self._conflicts))
        return f"other tasks have port {ports} on {_format_node_count(count)}"


class NetworkCapacityFilter:
    """The task's networks have room on the node."""

    fixed = False

    def __init__(self, wanted: Iterable[str]) -> None:
        self._network_ids = [*wanted]

    def check(self, load: NodeLoad) -> bool:
        return all(load.networks[id] < MAX_NETWORK_TASKS for id in self._network_ids)

    def explain(self, count: int, *, alone: bool) -> str:
        return f"{_format_node_count(count)} with {MAX_NETWORK_TASKS} tasks on one of its networks, the most that a node can have"


class FeatureFilter:
    """The node's release knows all that the task needs beyond what Docker's services have."""

    fixed = True

    def __init__(self, needed: set[str]) -> None:
        self._needed = needed
        self._missing: set[str] = set()

    def check(self, load: NodeLoad) -> bool:
        missing = self._needed.difference(load.node.description.task_fields)
        self._missing |= missing
        return not missing

    def explain(self, count: int, *, alone: bool) -> str:
        return (
            f"{_format_node_count(count)} with an older release that does not know {', '.join(sorted(self._missing))}"
        )


class ExternalVolumeFilter:
    """The volumes that the task needs as they are, which no node may make, are on the node."""

    fixed = True

    def __init__(self, names: Iterable[str]) -> None:
        self._names = frozenset(names)

    def check(self, load: NodeLoad) -> bool:
        there = load.node.description.volumes
        return there is None or self._names.issubset(there)

    def explain(self, count: int, *, alone: bool) -> str:
        names = ", ".join(sorted(self._names))
        return (
            f"no node has the external volume {names}"
            if alone
            else f"{_format_node_count(count)} without external volume {names}"
        )


class VolumeLocalityFilter:
    """The data of the task's volumes is on the node, or nowhere yet. `places`: ids of the nodes that have it, by the volume's name;
    `why` says why it is there."""

    fixed = False

    def __init__(
        self,
        places: Mapping[str, frozenset[str]],
        why: Callable[[str, Iterable[str]], str] = lambda name, ids: f"volume {name} is on {', '.join(ids)}",
    ) -> None:
        self.volume_nodes = dict(places)
        self._explain_location = why
        self._missing_volumes: dict[str, None] = {}

    def check(self, load: NodeLoad) -> bool:
        missing = [name for name, nodes in self.volume_nodes.items() if nodes and load.node.id not in nodes]
        self._missing_volumes |= dict.fromkeys(missing)
        return not missing

    def pin_to_node(self, node_id: str) -> None:
        """A task goes to the node: the next ones follow their data."""
        self.volume_nodes = dict.fromkeys(self.volume_nodes, frozenset((node_id,)))

    def explain(self, count: int, *, alone: bool) -> str:
        return "; ".join(self._explain_location(name, self.volume_nodes[name]) for name in self._missing_volumes)


class MaxReplicasFilter:
    fixed = False

    def __init__(self, service_id: str, limit: int) -> None:
        self._service = service_id
        self._limit = limit

    def check(self, load: NodeLoad) -> bool:
        return load.services[self._service] < self._limit

    def explain(self, count: int, *, alone: bool) -> str:
        tasks = "1 task" if self._limit == 1 else f"{self._limit} tasks"
        return f"max replicas per node: {_format_node_count(count)} {'has' if count == 1 else 'have'} {tasks}"


def placement_filters(placement: Placement) -> Iterator[NodeFilter]:
    """By which a service chooses its nodes: global ones have tasks on no others, and tasks leave a node that no longer passes."""
    if placement.constraints:
        yield ConstraintFilter(placement.constraints)
    if placement.platforms:
        yield PlatformFilter(placement.platforms)
    if placement.pinned:
        yield PinnedNodeFilter(placement.pinned)


def external_volumes(spec: TaskSpec) -> list[str]:
    """Without names that follow from the task."""
    mounts = spec.container_spec.mounts if spec.container_spec else ()
    return [mount.source for mount in mounts if mount.external and "{{" not in mount.source]


def node_allows(node: Node, spec: TaskSpec) -> bool:
    """Whether the node is one that the service chooses, whatever else it holds."""
    return all(filter.check(NodeLoad(node)) for filter in placement_filters(spec.placement or _UNCONSTRAINED))


def task_filters(task: Task, spec: TaskSpec) -> Iterator[NodeFilter]:
    """All filters but Ready that a new task like this one needs. Those come first whose verdicts stay: what is free matters on nodes that
    would do."""
    placement = spec.placement or _UNCONSTRAINED
    yield from placement_filters(placement)
    if beyond := required_features(spec, task.endpoint_ports):
        yield FeatureFilter(beyond)
    if (wanted := task_reservation(spec)) != NO_RESERVATION:
        yield ResourceFilter(wanted)
    if task.endpoint_ports:
        yield HostPortFilter(task.endpoint_ports)
    if networks := [*overlay_network_ids(task)]:
        yield NetworkCapacityFilter(networks)
    if external := external_volumes(spec):
        yield ExternalVolumeFilter(external)
    if placement.max_replicas:
        yield MaxReplicasFilter(task.service_id, placement.max_replicas)


class FilterPipeline:
    """Judges nodes, again and again while tasks are placed on them, and counts which filter turned each one away, for the
    sentence that the user reads. `away`: nodes that take no tasks at all. They are looked at only when somebody asks why."""

    def __init__(self, filters: Iterable[NodeFilter], away: Iterable[NodeLoad]) -> None:
        self._filters = [*filters]
        self._dynamic_filters = [filter for filter in self._filters if not filter.fixed]
        self._passed: set[str] = set()
        self._rejections: Counter[NodeFilter] = Counter()
        self._unschedulable = away

    def fits(self, load: NodeLoad) -> bool:
        id = load.node.id
        for filter in self._dynamic_filters if id in self._passed else self._filters:
            if not filter.check(load):
                self._rejections[filter] += 1
                return False
        self._passed.add(id)
        return True

    @cached_property
    def reason(self) -> str:
        """Why no node is left. Ask when none is."""
        away = Counter(map(_unschedulable_reason, self._unschedulable))
        alone = len(self._rejections) + len(away) == 1
        reasons = [filter.explain(count, alone=alone) for filter, count in self._rejections.most_common()]
        reasons += [
            f"{_format_node_count(count)} {'is' if count == 1 else 'are'} {what}" for what, count in away.most_common()
        ]
        return f"no suitable node ({'; '.join(reasons)})" if reasons else "no suitable node"


def _unschedulable_reason(load: NodeLoad) -> str:
    """Why the node takes no tasks."""
    if load.node.status.state != "ready":
        return load.node.status.state
    return {"pause": "paused", "drain": "drained"}[load.node.spec.availability]


def _format_platform(platform: Platform) -> str:
    return f"{platform.os or 'linux'}/{normalize_architecture(platform.architecture)}"


def _format_node_count(count: int) -> str:
    return "1 node" if count == 1 else f"{count} nodes"
