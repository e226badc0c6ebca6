"""Decides where a colocation group can run. Everything that places tasks or volumes, or predicts that, uses `Eligibility`.

    eligibility = Eligibility(TaskGroup(view, task, template), temporary=TRANSIENT)
    verdict = eligibility.judge(NodeLoad(node))

A caller cannot select rules. It can only name the obstacles that are `temporary` for its purpose: a drain, for example, moves
volumes, and a node that is down may return. A new rule therefore applies to all callers.

A `TaskGroup` is a slot's next task, with the services that must run next to it. The first rule that rejects a node is the verdict:

1. The node accepts tasks.
2. It is the node of the task's pin (pins.py), or of the member that the task follows (sidecar_affinity.py).
3. It satisfies the task's placement, and has capacity and the external volumes (filters.py).
4. The other members could follow (member_filter.py).
5. It has the host paths, devices and never-pulled images (host_items.py). The node of a pin or a volume needs none.
6. It has the declared `platform` of each member, unless no node that passes the other rules has it.
7. It has the group's volumes.

A `VolumeGroup` is the services that would follow a volume to a new primary. Only their placement and their pins can reject the
current primary, so nothing else makes a volume move. Another node also needs whatever they have on the primary.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import cached_property, partial
from itertools import filterfalse
from typing import NamedTuple

from common.compose.sidecars import list_group_owner_names
from common.model import Node, Service, Task, TaskSpec, VolumePlacement
from common.model.service import NodePin
from manager.scheduling.scheduler.filters import (
    DeclaredPlatformFilter,
    ExemptingFilter,
    ExternalVolumeFilter,
    NodeFilter,
    NodeFilterPipeline,
    PinnedNodeFilter,
    VolumeLocalityFilter,
    describe_availability,
    external_volumes,
    is_schedulable,
    node_filters_for_task,
    placement_filters,
)
from manager.scheduling.scheduler.host_items import (
    ItemRequirement,
    KnownMissingPathFilter,
    ReadOnlyPathFilter,
    StartItemFilter,
    find_item_requirement,
    has_start_item,
    is_node_in_use,
    list_item_filters,
    list_start_items,
)
from manager.scheduling.scheduler.item_affinity import with_host_items
from manager.scheduling.scheduler.member_filter import MemberFilter, list_member_filters
from manager.scheduling.scheduler.new_paths import locate_new_paths
from manager.scheduling.scheduler.obstacles import Obstacle
from manager.scheduling.scheduler.pins import NO_AFFINITY, AnchorFilter, NodeAffinity, list_volume_anchors
from manager.scheduling.scheduler.read_only_paths import find_volume_path_requirements
from manager.scheduling.scheduler.sidecar_affinity import find_first_root_task, find_task_affinity
from manager.scheduling.scheduler.usage import NodeLoad
from manager.state.constraints import fits_platform
from manager.state.lookup import node_name
from manager.state.tasks.sidecars import is_in_sidecar_group, with_template
from manager.state.volumes.idle_readers import find_failover_users
from manager.state.volumes.sidecar_volumes import locate_member_volumes, with_sidecar_members
from manager.state.volumes.volumes import (
    explain_volume_pinning,
    find_volume_placement,
    nodes_with_volume,
    pinned_volume_names,
    services_pinned_to_volume,
)
from manager.store.base import StoreView

Obstacles = Collection[Obstacle]

TRANSIENT = frozenset((Obstacle.AVAILABILITY, Obstacle.CAPACITY))  # they end without a change to the group
MOVABLE = frozenset((Obstacle.VOLUME, Obstacle.NEIGHBOR))  # they end if the whole group moves, as in a drain
_MET_BY_PRIMARY = frozenset((Obstacle.EXTERNAL_VOLUME, Obstacle.HOST_ITEM, Obstacle.DECLARED_PLATFORM))


class Verdict(NamedTuple):
    """Holds what keeps a group off a node, and a message for users. `obstacle` is None if the node can run it."""

    obstacle: Obstacle | None = None
    reason: str = ""


class Eligibility:
    """Judges nodes for one group in one view. `NodeLoad(node)` suffices as a load if capacity is temporary."""

    def __init__(self, group: TaskGroup | VolumeGroup, temporary: Obstacles = ()) -> None:
        self._group = group
        self._temporary = temporary
        self._needs_available_node = Obstacle.AVAILABILITY not in temporary
        self._filters: list[NodeFilter] | None = None

    def judge(self, load: NodeLoad) -> Verdict:
        if self._needs_available_node and not is_schedulable(load):
            return Verdict(Obstacle.AVAILABILITY, f"node {node_name(load.node)} is {describe_availability(load)}")
        for each in self.create_filters():
            if not each.accepts_node(load):
                return Verdict(each.obstacle, each.explain_rejection(1, alone=False))
        return Verdict()

    def find_obstacle(self, load: NodeLoad) -> Obstacle | None:
        """Return the obstacle of `judge`, without the cost of describing it."""
        if self._needs_available_node and not is_schedulable(load):
            return Obstacle.AVAILABILITY
        if self._filters is None:
            self._filters = self.create_filters()
        for each in self._filters:
            if not each.accepts_node(load):
                return each.obstacle
        return None

    def accepts(self, load: NodeLoad) -> bool:
        return self.find_obstacle(load) is None

    def is_worth_moving_to(self, load: NodeLoad) -> bool:
        """Return whether a healthy task that could stay on its node may be moved to this one."""
        return not load.node.description.disk_pressure and self.accepts(load)

    def explain_rejection(self, loads: Sequence[NodeLoad]) -> str:
        """Summarize the verdicts as the scheduler does, or return "" if one of the nodes can run the group now."""
        pipeline = NodeFilterPipeline(self.create_filters(), filterfalse(is_schedulable, loads))
        return "" if any(map(pipeline.fits, filter(is_schedulable, loads))) else pipeline.rejection_reason

    def create_filters(self) -> list[NodeFilter]:
        """Return new filters for all rules but availability. A filter remembers its rejections, in order to explain them."""
        filters = self._group.list_filters(self._temporary)
        if not self._temporary:
            return [*filters]
        return [each for each in filters if each.obstacle not in self._temporary]


class TaskGroup:
    """Holds what decides the node of a task with this template. For an assigned task, that is the node of its successor.

    The scheduler passes what it has decided earlier in its pass: `primaries` by volume name, and `assigned` by service ID.
    """

    def __init__(
        self,
        view: StoreView,
        task: Task,
        template: TaskSpec,
        primaries: Mapping[str, str] = {},
        assigned: Mapping[str, str] = {},
    ) -> None:
        self.view = view
        self.task = task
        self.template = template
        self._service = view.get(Service, task.service_id)

        self.locality = VolumeLocalityFilter(self._locate_volumes(primaries), partial(explain_volume_pinning, view))
        self._follows_volumes = any(self.locality.volume_nodes.values())
        self.affinity = self._find_affinity(assigned)
        self._services_with_platform = self._select_services_with_platform()

    @property
    def own_pin(self) -> NodePin | None:
        """The pin that stays even if the whole group is asked to move."""
        return None if self.affinity.ends_with_drain else self.affinity.required

    def list_filters(self, temporary: Obstacles) -> Iterator[NodeFilter]:
        yield from self._list_node_filters()
        if temporary and self._may_leave(temporary):
            yield from self._list_departure_filters()
        yield from map(DeclaredPlatformFilter, self._services_with_platform)
        if self.locality.volume_nodes:
            yield self.locality

    def _locate_volumes(self, primaries: Mapping[str, str]) -> dict[str, frozenset[str]]:
        view = self.view
        service = self._service
        if service is None:
            return {}

        locations = {
            name: frozenset((primaries[name],)) if name in primaries else nodes_with_volume(view, name, service.id)
            for name in pinned_volume_names(view, service, self.task, self.template)
        }
        version = with_template(service, self.template)
        if not list_group_owner_names(version.spec):
            locations = locate_member_volumes(view, version) | locations
        if not is_in_sidecar_group(view, service):
            locations |= locate_new_paths(view, service, self.task.slot, self.template, locations)
        return locations

    def _find_affinity(self, assigned: Mapping[str, str]) -> NodeAffinity:
        if self._service is None:
            return NO_AFFINITY
        slot = (self.view, self._service, self.task.slot, self.template)
        affinity = find_task_affinity(*slot, follows_volumes=self._follows_volumes, assigned=assigned)
        return affinity if self._follows_volumes else with_host_items(*slot, affinity)

    def _list_node_filters(self) -> Iterator[NodeFilter]:
        """Yield the filters of rules 2 to 5."""
        affinity = self.affinity
        if affinity.required:
            yield PinnedNodeFilter(affinity.required, Obstacle.NEIGHBOR if affinity.ends_with_drain else Obstacle.PIN)
        yield from node_filters_for_task(self.task, self.template)
        if affinity.members:
            yield from list_member_filters(self.view, affinity.members)
        if affinity.items:
            yield from list_item_filters(self.view, affinity.items)

    def _list_lasting_filters(self) -> Iterator[NodeFilter]:
        return (each for each in self._list_node_filters() if each.obstacle is not Obstacle.CAPACITY)

    def _may_leave(self, temporary: Obstacles) -> bool:
        """Return whether a pin, a member or a volume decides the node, but the caller expects that to change."""
        if self._follows_volumes and Obstacle.VOLUME in temporary:
            return True
        if self.affinity.ends_with_drain:
            return Obstacle.NEIGHBOR in temporary
        return self.affinity.required is not None and Obstacle.PIN in temporary

    def _list_departure_filters(self) -> Iterator[NodeFilter]:
        """Yield the filters of rules 4 and 5 from which the group's current node is exempt."""
        filters = [*list_item_filters(self.view, self._departure_items)] if self._departure_items else []
        filters += self._root_filters

        exempt = {id for ids in self.locality.volume_nodes.values() for id in ids}
        if self.affinity.required:
            exempt.add(self.affinity.required.node_id)
        return (ExemptingFilter(each, exempt) for each in filters)

    @cached_property
    def _departure_items(self) -> ItemRequirement | None:
        if self._service is None:
            return None
        return find_item_requirement(self.view, self._service, self.task.slot, self.template)

    @property
    def _root_filters(self) -> list[NodeFilter]:
        """The filters of the member that this task follows, which decides for the whole group."""
        if self._service is None or not self.affinity.follows_member:
            return []
        found = find_first_root_task(self.view, self._service)
        if found is None:
            return []

        root, task = found
        group = TaskGroup(self.view, task, root.spec.task_template)
        filters = [*group._list_lasting_filters(), *map(DeclaredPlatformFilter, group._services_with_platform)]
        return [MemberFilter(root.spec.name, each) for each in filters if each.obstacle is not Obstacle.NEIGHBOR]

    def _select_services_with_platform(self) -> list[Service]:
        """Return the members to which rule 6 applies. A root decides for its followers, and a global task already has its node."""
        if self._service is None or not self.task.slot or self.affinity.follows_member:
            return []

        services: list[Service] = []
        for service in (self._service, *(member.service for member in self.affinity.members)):
            if service.platform and service not in services and self._has_node_for([*services, service]):
                services.append(service)
        return services

    def _has_node_for(self, services: Sequence[Service]) -> bool:
        """Return whether a node with the platforms of these services could run the task, however full it is, and even if it is down."""
        filters: list[NodeFilter] = [*map(DeclaredPlatformFilter, services), *self._list_lasting_filters()]
        filters.append(VolumeLocalityFilter(self.locality.volume_nodes))
        suitable = (node for node in self.view.all(Node) if _passes(filters, node))
        return any(is_node_in_use(self.view, services[0], node) for node in suitable)


class VolumeGroup:
    """Holds the services that follow a volume. A failover leaves its idle readers behind (manager/state/volumes/idle_readers.py)."""

    def __init__(self, view: StoreView, placement: VolumePlacement, *, with_idle_readers: bool = True) -> None:
        self._view = view
        self._name = placement.spec.name
        self._primary_id = placement.primary
        find_users = services_pinned_to_volume if with_idle_readers else find_failover_users
        self._users = with_sidecar_members(view, find_users(view, self._name))
        self.services = [*{service.id: service for service, _ in self._users}.values()]

    def list_filters(self, temporary: Obstacles) -> Iterator[NodeFilter]:
        """Yield the filters. Those of temporary obstacles are left out if they are costly to create."""
        yield from self._list_placement_filters()

        exempt = (self._primary_id,)
        if Obstacle.READ_ONLY_PATH not in temporary:
            for requirement in find_volume_path_requirements(self._view, self._name, self._users):
                yield ExemptingFilter(KnownMissingPathFilter(self._view, requirement), exempt)
                yield ExemptingFilter(ReadOnlyPathFilter(self._view, requirement, Obstacle.UNREPORTED_PATH), exempt)

        primary = self._view.get(Node, self._primary_id)
        needs_primary = not _MET_BY_PRIMARY.issubset(temporary)
        if (
            primary and needs_primary and _passes(self._list_placement_filters(), primary)
        ):  # otherwise, their placement wins
            yield from self._list_filters_met_by(primary)

        if Obstacle.PIN not in temporary:
            yield from map(AnchorFilter, list_volume_anchors(self._view, self._name))

    def _list_placement_filters(self) -> Iterator[NodeFilter]:
        for service in self.services:
            yield from placement_filters(service.spec.task_template)

    def _list_filters_met_by(self, primary: Node) -> Iterator[NodeFilter]:
        """Yield the filters for what the services have on the primary, and could lose on another node."""
        for service in self.services:
            for name in external_volumes(service.spec.task_template):
                moves_too = find_volume_placement(self._view, name) is not None
                if not moves_too and name in (primary.description.volumes or ()):
                    yield ExternalVolumeFilter((name,))
            yield from (StartItemFilter(item) for item in list_start_items(service) if has_start_item(primary, item))
            if service.platform and fits_platform(primary, [service.platform]):
                yield DeclaredPlatformFilter(service)


def _passes(filters: Iterable[NodeFilter], node: Node) -> bool:
    load = NodeLoad(node)
    return all(each.accepts_node(load) for each in filters)


def explain_missing_item(group: TaskGroup, own: Node, temporary: Obstacles = ()) -> str:
    """Name a host path, device or image for lack of which no other node that accepts tasks can run the group. Else return ""."""
    eligibility = Eligibility(group, (Obstacle.CAPACITY, *temporary))
    lacking: list[NodeLoad] = []
    for load in (NodeLoad(node) for node in group.view.all(Node) if node.id != own.id):
        obstacle = eligibility.find_obstacle(load)
        if obstacle is None:
            return ""
        if obstacle in (Obstacle.READ_ONLY_PATH, Obstacle.HOST_ITEM):
            lacking.append(load)
    return eligibility.judge(lacking[0]).reason if lacking else ""


def has_other_node(group: TaskGroup, own: Node, temporary: Obstacles = ()) -> bool:
    """Return whether another node could run the group, however full it is, and even if it is down."""
    eligibility = Eligibility(group, (*TRANSIENT, *temporary))
    return any(eligibility.accepts(NodeLoad(node)) for node in group.view.all(Node) if node.id != own.id)
