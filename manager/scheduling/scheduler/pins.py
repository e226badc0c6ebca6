"""Decides to which node a task of a `shoal up` service is pinned. The first rule that applies wins:

1. The node on which its slot has written to a host path or an anonymous volume. A drain turns the latter into case 2.
   A read-only path counts if its stack was imported with it.
2. The node of its named volumes, which `VolumeLocalityFilter` enforces. They can move and fail over, and the task follows them.
3. The node of the services with which it shares a host path, unless its placement excludes that node.
4. The node on which its slot has published a node-local port, unless that node was removed or its placement excludes it.
   If the service has a route, a loopback port does not count while that node is down or drained.

While a stack is being imported from Docker Compose, that node takes precedence.

A task that is not pinned prefers the node of its socket group or its host monitors (manager/state/volumes/colocation.py), or else the
node with its empty or detached anonymous volumes, or else that of the other loopback ports of its stack, or of its group's volumes, or
else one that suits its whole group. manager/scheduling/scheduler/item_affinity.py then restricts it to the nodes with its host paths,
devices and images.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from msgspec.structs import replace

from common.compose.names import STACK_LABEL
from common.compose.service_names import compose_service_key
from common.model import Node, Service, SlotPin, SlotPinSpec, Task, TaskSpec, VolumePlacement
from common.model.service import NodePin
from common.specs.bind_mounts import mounted_host_paths
from manager.scheduling.scheduler.filters import ExternalVolumeFilter, external_volumes, node_satisfies_placement
from manager.scheduling.scheduler.host_items import ItemRequirement
from manager.scheduling.scheduler.member_filter import MemberNeeds
from manager.scheduling.scheduler.obstacles import Obstacle
from manager.scheduling.scheduler.usage import NodeLoad
from manager.state.constraints import fits_platform
from manager.state.lookup import node_name
from manager.state.tasks.slots import can_keep_tasks, is_evacuating, should_task_run
from manager.state.volumes.colocation import (
    SERVICE_LINKS,
    ColocationGroup,
    Link,
    find_group,
    has_constraints,
    has_socket_link,
    is_host_monitor,
)
from manager.state.volumes.group_locations import find_monitor_node, find_socket_group_node
from manager.state.volumes.idle_readers import find_failover_users
from manager.state.volumes.sidecar_volumes import with_sidecar_members
from manager.state.volumes.slot_pins import (
    awaited_local_ports,
    current_slot_pin,
    current_slot_pins,
    describe_pinned_data,
    describe_pinned_node,
    find_imported_path_pins,
    find_node_with_anonymous_volumes,
    find_path_pins,
    find_volumes_left_behind,
    is_pinnable,
    mounted_local_paths,
    node_local_ports,
    repin_command,
)
from manager.state.volumes.slot_volumes import slot_volume_paths
from manager.state.volumes.volumes import (
    find_volume_placement,
    is_node_ready,
    nodes_with_volume,
    services_pinned_to_volume,
    slot_of_volume,
)
from manager.store.base import StoreView


class NodeAffinity(NamedTuple):
    """Holds the node that a task requires, if any, and the IDs of the nodes that it prefers."""

    required: NodePin | None = None
    preferred: frozenset[str] = frozenset()
    is_watched_node: bool = (
        False  # a tool observes the preferred node, which applies even if the service keeps failing there
    )
    items: ItemRequirement | None = None  # what a node needs, if none is required
    report_wait: str = ""  # describes the nodes' reports that could still change the choice
    members: tuple[MemberNeeds, ...] = ()  # the rest of its sidecar group, which must be able to follow
    follows_member: bool = False  # `required` is only the current node of another member
    leaves_in_outage: bool = False  # `required` ends once that node is down, drained or shutting down
    awaits_owner: bool = False  # the service whose namespace it shares has no node

    @property
    def ends_with_drain(self) -> bool:
        """Whether a drain of the required node lets the task move."""
        return self.follows_member or self.leaves_in_outage


NO_AFFINITY = NodeAffinity()


def has_slot_affinity(view: StoreView, service: Service) -> bool:
    """Return whether the service's slots can have different affinities, so that its tasks are not interchangeable."""
    if not is_pinnable(service.spec):
        return False
    container = service.spec.task_template.container_spec
    return bool(
        mounted_host_paths(service.spec.task_template)
        or node_local_ports(service.spec)
        or any(mount.anonymous for mount in (container.mounts if container else ()))
        or view.size(SlotPin, "service", service.spec.name)
        or view.size(Node, "anonymous_volume", service.spec.name)
        or view.size(VolumePlacement, "owner", service.id)
        or has_socket_link(view, service)
    )


def find_node_affinity(
    view: StoreView,
    service: Service,
    slot: int,
    template: TaskSpec,
    *,
    follows_volumes: bool = False,
    assigned: Mapping[str, str] | None = None,
) -> NodeAffinity:
    """Return the affinity of the slot's next task.

    `follows_volumes` means that one of its named volumes already has a node. `assigned` maps service IDs to the nodes that were
    chosen for them earlier in this scheduling pass.
    """
    if not is_pinnable(service.spec):
        return NO_AFFINITY
    if service.import_node:
        return NodeAffinity(NodePin(node_id=service.import_node, reason="its stack is being imported on one node"))

    pin = current_slot_pin(view, service, slot) if has_slot_affinity(view, service) else None
    if pin and (data := _describe_immovable_data(view, pin, template)):
        return _require_data(view, service, pin, data)
    if imported := find_imported_path_pins(view, service, template):
        return _require_data(view, service, imported[0], describe_pinned_data(view, imported[0], template))
    if follows_volumes:
        return NO_AFFINITY

    group = find_group(view, service, SERVICE_LINKS)
    if shared := _find_group_pin(view, group, template, assigned or {}):
        path = next(iter((*mounted_local_paths(view, template), *group.written_paths)))
        return _require_data(view, service, shared, f"host path {path}")
    if pin and _keeps_ports(view, service, pin, template):
        return _require_ports(view, service, pin)

    return _find_preferred_nodes(view, group, slot, pin, assigned or {})


def _find_preferred_nodes(
    view: StoreView, group: ColocationGroup, slot: int, pin: SlotPin | None, assigned: Mapping[str, str]
) -> NodeAffinity:
    service = group.services[0]
    if has_socket_link(view, service):
        members = without_excluded_services(view, find_group(view, service, [Link.SOCKET]))
        return _prefer_watched_node(view, find_socket_group_node(view, members, assigned), members)
    if is_host_monitor(service):
        node_id = find_monitor_node(view, find_group(view, service, [Link.MONITOR]), assigned)
        return _prefer_watched_node(view, node_id, find_group(view, service, [*SERVICE_LINKS, Link.MONITOR]))

    if pin and (left := find_volumes_left_behind(view, service, pin)):  # a new image may declare them again
        return NodeAffinity(preferred=frozenset(location.node_id for location in left.values()))

    volume_node = find_node_with_anonymous_volumes(view, service.spec.name, slot)
    if pin and (pin.id or volume_node):
        return NodeAffinity(preferred=frozenset((pin.node_id,)))
    return _prefer_group_node(view, group, assigned)


class VolumeAnchor(NamedTuple):
    """Holds a pin that keeps a user of a volume on one node, and names the data that causes it."""

    service: Service
    pin: SlotPin
    data: str

    def excludes(self, node_id: str) -> bool:
        # A pin on another node than that of an import is left from a removed stack, and the import replaces it.
        return node_id not in (self.pin.node_id, self.service.import_node)


class AnchorFilter:
    obstacle = Obstacle.PIN
    fixed = True

    def __init__(self, anchor: VolumeAnchor) -> None:
        self._anchor = anchor

    def accepts_node(self, load: NodeLoad) -> bool:
        return not self._anchor.excludes(load.node.id)

    def explain_rejection(self, count: int, *, alone: bool) -> str:
        service, pin, data = self._anchor
        return f"{data} of service {service.spec.name} is on node {pin.node_name}"


def list_volume_anchors(view: StoreView, volume: str) -> Iterator[VolumeAnchor]:
    """Yield the anchors of the volume's users. That of an idle reader counts only while its node is ready."""
    failover_users = {service.id for service, _ in with_sidecar_members(view, find_failover_users(view, volume))}
    for service, mount in with_sidecar_members(view, services_pinned_to_volume(view, volume)):
        slot = slot_of_volume(view, mount.source, volume)
        for stored in view.find(SlotPin, "service", service.spec.name):
            if slot not in ("", str(stored.slot)):
                continue
            pin = current_slot_pin(view, service, stored.slot)
            if pin is None or not (service.id in failover_users or is_node_ready(view, pin.node_id)):
                continue
            if data := _describe_immovable_data(view, pin, service.spec.task_template):
                yield VolumeAnchor(service, pin, data)


def find_volume_anchor(view: StoreView, volume: str, node_id: str) -> SlotPin | None:
    """Return a pin that keeps a user of the volume on a node other than `node_id`, which therefore cannot be its primary."""
    return next((anchor.pin for anchor in list_volume_anchors(view, volume) if anchor.excludes(node_id)), None)


def _describe_immovable_data(view: StoreView, pin: SlotPin, template: TaskSpec) -> str:
    """Name the pin's data, except for anonymous volumes that their node is able to send elsewhere."""
    if is_node_ready(view, pin.node_id):
        moving = slot_volume_paths(view, pin.service_id, pin.slot)
        pin = replace(pin, volume_paths=[path for path in pin.volume_paths if path not in moving])
    return describe_pinned_data(view, pin, template)


def without_excluded_services(view: StoreView, group: ColocationGroup) -> ColocationGroup:
    """Drop the services with constraints from the group if no node satisfies all of them."""
    constrained = [service.spec.task_template for service in group.services if has_constraints(service)]
    if any(all(node_satisfies_placement(node, spec) for spec in constrained) for node in view.all(Node)):
        return group
    return group._replace(services=[service for service in group.services if not has_constraints(service)])


def _prefer_watched_node(view: StoreView, node_id: str, group: ColocationGroup) -> NodeAffinity:
    """Prefer the node that the group's tools observe. If they have none yet, prefer those that suit the whole group."""
    if node_id:
        return NodeAffinity(preferred=frozenset((node_id,)), is_watched_node=True)
    return NodeAffinity(preferred=_nodes_for_whole_group(view, group))


def _prefer_group_node(view: StoreView, group: ColocationGroup, assigned: Mapping[str, str]) -> NodeAffinity:
    extended = find_group(view, group.services[0], [*SERVICE_LINKS, Link.LOOPBACK])
    if extended.soft_links:
        suitable = _nodes_for_whole_group(view, extended)
        locations = (pin.node_id for pin in _member_locations(view, extended, assigned))
        in_use = next((id for id in locations if id in suitable), "")
        return NodeAffinity(preferred=frozenset((in_use,)) if in_use else suitable)

    placements = filter(None, (find_volume_placement(view, name) for name in group.volumes))
    primaries = {each.move_target or each.primary for each in placements if nodes_with_volume(view, each.spec.name, "")}
    if primaries and (suitable := _nodes_for_whole_group(view, group) & primaries):
        return NodeAffinity(preferred=suitable)  # a new volume on another node would make the existing ones move

    others = group.services[1:]
    if others and (group.written_paths or any(map(_needs_certain_nodes, others))):
        return NodeAffinity(preferred=_nodes_for_whole_group(view, group))
    return NO_AFFINITY


def _needs_certain_nodes(service: Service) -> bool:
    return has_constraints(service) or bool(service.platform or external_volumes(service.spec.task_template))


def _require_data(view: StoreView, service: Service, pin: SlotPin, data: str) -> NodeAffinity:
    command = repin_command(view, service.spec.name, pin)
    reason = f"{data} is on {describe_pinned_node(view, pin)}: to continue elsewhere without that data, run `{command}`"
    return NodeAffinity(NodePin(node_id=pin.node_id, reason=reason))


def _require_ports(view: StoreView, service: Service, pin: SlotPin) -> NodeAffinity:
    port = node_local_ports(service.spec)[0]
    command = repin_command(view, service.spec.name, pin)
    reason = (
        f"port {port.published_port}/{port.protocol} is published on {describe_pinned_node(view, pin)}: "
        f"to publish it elsewhere, run `{command}`"
    )
    leaves_in_outage = not awaited_local_ports(service.spec)
    return NodeAffinity(NodePin(node_id=pin.node_id, reason=reason), leaves_in_outage=leaves_in_outage)


def _keeps_ports(view: StoreView, service: Service, pin: SlotPin, template: TaskSpec) -> bool:
    node = view.get(Node, pin.node_id)
    if not pin.has_ports or not node_local_ports(service.spec) or node is None:
        return False
    is_out_of_service = not can_keep_tasks(node) or is_evacuating(node)
    if is_out_of_service and not awaited_local_ports(service.spec):
        return False

    is_taken_over = any(
        task.service_id == service.id and task.slot != pin.slot and should_task_run(task)
        for task in view.find(Task, "node", node.id)
    )
    return not is_taken_over and node_satisfies_placement(node, template)


def _find_group_pin(
    view: StoreView, group: ColocationGroup, template: TaskSpec, assigned: Mapping[str, str]
) -> SlotPin | None:
    """Return the best location of the group's data that the task's placement allows."""
    service = group.services[0]
    spreads_replicas = bool(node_local_ports(service.spec) or (template.placement and template.placement.max_replicas))
    for pin in _group_locations(view, group, assigned):
        if spreads_replicas and pin.service_name == service.spec.name:
            continue  # the file requires a node for each replica
        node = view.get(Node, pin.node_id)
        if node is None or node_satisfies_placement(node, template):
            return pin
    return None


def _group_locations(view: StoreView, group: ColocationGroup, assigned: Mapping[str, str]) -> Iterator[SlotPin]:
    """Yield the places where the group has data or is about to start, best first."""
    service = group.services[0]
    own_pins = find_path_pins(view, mounted_local_paths(view, service.spec.task_template))
    yield from sorted(own_pins, key=lambda pin: _rank_pin(view, service, pin))

    if paths := [path for path in group.written_paths if "{{" not in path]:
        yield from find_path_pins(view, paths)
        yield from _member_locations(view, group, assigned)


def _member_locations(view: StoreView, group: ColocationGroup, assigned: Mapping[str, str]) -> Iterator[SlotPin]:
    for member in group.services:
        if member.id in assigned:
            yield from _location(view, member.spec.name, assigned[member.id])
    for member in group.services:
        template = member.spec.task_template
        yield from (pin for pin in current_slot_pins(view, member) if describe_pinned_data(view, pin, template))
    for name in group.volumes:
        if placement := find_volume_placement(view, name):
            yield from _location(view, "", placement.primary)
    for member in group.services:
        yield from (pin for pin in view.find(SlotPin, "service", member.spec.name) if pin.has_ports)
        for task in filter(should_task_run, view.find(Task, "service", member.id)):
            yield from _location(view, member.spec.name, task.node_id)


def _rank_pin(view: StoreView, service: Service, pin: SlotPin) -> tuple[bool, bool, bool, bool]:
    """Prefer the pins of the service itself, or of the one whose command it runs, then those in use, then those of its stack."""
    owner = view.get(Service, pin.service_id)
    is_same_stack = pin.stack == service.spec.labels.get(STACK_LABEL, "")
    is_same_key = owner is not None and _compose_key(owner) == _compose_key(service)
    return not (is_same_stack and is_same_key), owner is None, not pin.service_name, not is_same_stack


def _compose_key(service: Service) -> str:
    return compose_service_key(service.spec.name, service.spec.labels)


def _location(view: StoreView, service_name: str, node_id: str) -> Iterator[SlotPin]:
    """Yield a pin that only names a node, unless there is no such node."""
    if node := view.get(Node, node_id):
        yield SlotPin(id="", spec=SlotPinSpec(), service_name=service_name, node_id=node.id, node_name=node_name(node))


def _nodes_for_whole_group(view: StoreView, group: ColocationGroup) -> frozenset[str]:
    templates = [member.spec.task_template for member in group.services]
    external = ExternalVolumeFilter(name for spec in templates for name in external_volumes(spec))
    nodes = [
        node
        for node in view.all(Node)
        if external.accepts_node(NodeLoad(node))
        if all(node_satisfies_placement(node, spec) for spec in templates)
    ]
    for platform in filter(None, (member.platform for member in group.services)):
        nodes = [node for node in nodes if fits_platform(node, [platform])] or nodes
    return frozenset(node.id for node in nodes)
