"""Finds the nodes on which a group of services (manager/state/volumes/colocation.py) has its data and its tasks."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping

from common.compose.names import STACK_LABEL
from common.model import Node, Service, Task, VolumePlacement
from manager.state.tasks.slots import should_task_run
from manager.state.volumes.colocation import ColocationGroup, Link, find_group, find_socket_watchers, has_socket_link
from manager.state.volumes.slot_pins import (
    current_slot_pins,
    describe_pinned_data,
    find_path_pins,
    has_task_started,
    mounted_local_paths,
)
from manager.state.volumes.volumes import (
    find_volume_placement,
    nodes_with_volume,
    placed_volume_names,
    services_pinned_to_volume,
)
from manager.store.base import StoreView


def find_data_nodes(view: StoreView, services: Iterable[Service]) -> set[str]:
    """Return the IDs of the nodes to which data or ports tie the services. A volume that is moving counts for its target."""
    node_ids = {node_id for service in services for node_id in _data_nodes(view, service)}
    return {node_id for node_id in node_ids if view.get(Node, node_id)}


def find_task_nodes(view: StoreView, services: Iterable[Service]) -> list[str]:
    """Return the node ID of each assigned task of the services that should run and has not exited."""
    tasks = (task for service in services for task in view.find(Task, "service", service.id))
    return [task.node_id for task in tasks if task.node_id and should_task_run(task) and not task.status.state.terminal]


def find_socket_group_node(view: StoreView, group: ColocationGroup, assigned: Mapping[str, str]) -> str:
    """Return the ID of the schedulable node on which the group belongs, or "" if it can start anywhere.

    `assigned` maps service IDs to the nodes that were chosen for them earlier in this scheduling pass.
    """
    return _first_schedulable_node(view, _candidate_nodes(view, group, assigned))


def find_monitor_node(view: StoreView, group: ColocationGroup, assigned: Mapping[str, str]) -> str:
    """Return the ID of the schedulable node for the group's first member, which is a host monitor, or "" if any will do.

    Its own last node comes first, because its history would otherwise mix two hosts.
    """
    own, *others = group.services
    candidates = [
        *_last_started_nodes(view, [own]),
        *_busiest_nodes(view, others, assigned),
        *sorted(find_data_nodes(view, group.services)),
        *_last_started_nodes(view, others),
    ]
    return _first_schedulable_node(view, candidates)


def _last_started_nodes(view: StoreView, services: Iterable[Service]) -> Iterator[str]:
    for service in services:
        started = filter(has_task_started, view.find(Task, "service", service.id))
        if last := max(started, key=lambda task: task.created_at, default=None):
            yield last.node_id


def _first_schedulable_node(view: StoreView, node_ids: Iterable[str]) -> str:
    for node_id in node_ids:
        node = view.get(Node, node_id)
        if node and node.status.is_reachable and node.spec.availability == "active":
            return node_id
    return ""


def find_socket_group_volumes(view: StoreView, volume: str) -> list[VolumePlacement]:
    """Return the placements of the socket group that mounts the volume, ordered by name. The list is empty if there is no such group."""
    for user in view.find(Service, "volume", volume):
        if has_socket_link(view, user):
            group = find_group(view, user, [Link.SOCKET])
            names = {name for service in group.services for name in placed_volume_names(service)}
            return [placement for name in sorted(names) if (placement := find_volume_placement(view, name))]
    return []


def _candidate_nodes(view: StoreView, group: ColocationGroup, assigned: Mapping[str, str]) -> Iterator[str]:
    """Yield node IDs, best first. If the data is on several nodes, it is more useful to be visible to the watchers."""
    services = sorted(group.services, key=lambda service: service.spec.name)  # the same for every member
    watchers = find_socket_watchers(view, services[0].spec.labels.get(STACK_LABEL, ""))
    data_nodes = find_data_nodes(view, services)
    if len(data_nodes) == 1:
        yield from data_nodes
    yield from _busiest_nodes(view, watchers, assigned)
    yield from sorted(data_nodes)
    yield from _busiest_nodes(view, services, assigned)

    for service in (*watchers, *services):  # a stopped stack returns to its containers
        yield from (task.node_id for task in view.latest(Task, "service", service.id) if task.status.up_since)


def _busiest_nodes(view: StoreView, services: list[Service], assigned: Mapping[str, str]) -> list[str]:
    counts = Counter(find_task_nodes(view, services))
    counts.update(assigned[service.id] for service in services if service.id in assigned)
    return sorted(counts, key=lambda node_id: (-counts[node_id], node_id))


def _data_nodes(view: StoreView, service: Service) -> Iterator[str]:
    template = service.spec.task_template
    pins = current_slot_pins(view, service)
    project_pin = template.placement.pinned if template.placement else None
    if project_pin and not (project_pin.optional and pins):
        yield project_pin.node_id
    yield from (pin.node_id for pin in find_path_pins(view, mounted_local_paths(view, template)))

    volumes = placed_volume_names(service)
    for pin in pins:
        is_held_by_port = pin.has_ports and not volumes  # otherwise the port follows the volumes
        if is_held_by_port or describe_pinned_data(view, pin, template):
            yield pin.node_id

    for mount in template.container_spec.mounts if template.container_spec else ():
        if mount.external:
            holders = [node.id for node in view.find(Node, "volume", mount.source)]
            yield from holders if len(holders) == 1 else ()
        elif mount.type == "volume":
            yield from _volume_nodes(view, service, mount.source)


def _volume_nodes(view: StoreView, service: Service, name: str) -> Iterable[str]:
    if "{{" in name or not any(services_pinned_to_volume(view, name)):
        return ()
    placement = find_volume_placement(view, name)
    if placement and placement.move_target:
        return (placement.move_target,)
    return nodes_with_volume(view, name, service.id)
