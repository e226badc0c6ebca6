"""Finds the services and volumes that belong on one node. A group is everything that is reachable over the chosen kinds of links.

A hard link joins tasks that use the same files or namespaces, and therefore must share a node:

- VOLUME: both mount a volume that has a primary node.
- SLOT_VOLUME: the same, for a volume that is named after a slot, or an anonymous one that is moving. It links only that slot.
- HOST_PATH: one writes to a host path that the other mounts, even read-only, or as a parent or subdirectory.
- NAMESPACE: one joins a namespace of the other (manager/state/tasks/sidecars.py).

A soft link joins services of one stack that work better on one node. It is a preference, and never keeps a task from starting:

- LOOPBACK: both have one task, and publish a loopback port or reach one from the host's network. One reverse proxy usually
  serves them all. A service that sends its logs to such a port is linked too, if it has one task.
- SOCKET: the stack has a watcher, which is a service that mounts Docker's socket and has no constraints. The socket lists only the
  containers of its own node, so it links all services that the file does not spread over nodes.
- MONITOR: both have one task and no constraints, and mount `/`, `/proc` or `/var/run`. Their data should describe the same host.

Global services and those that are being removed have no links. A service that does not retain data has only those of the volumes
that pin it. Groups are never stored, so they follow their data through moves and failovers.
manager/scheduling/scheduler/pins.py decides on which node a group runs.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Container, Iterable, Iterator
from enum import Enum, auto
from typing import NamedTuple

from common.compose.names import STACK_LABEL
from common.model import Network, Service, Task, VolumePlacement
from common.model.shared import Mount
from common.one_off import ONE_OFF_LABEL
from common.specs.bind_mounts import monitors_host, paths_overlap
from common.specs.log_address import find_loopback_log_port
from common.specs.volume_names import SLOT_TEMPLATE
from manager.state.tasks.sidecars import is_in_sidecar_group, is_one_off_command, list_neighbors
from manager.state.tasks.slots import desired_replicas, should_task_run
from manager.state.volumes.slot_pins import is_pinnable, mounted_local_paths, written_local_paths
from manager.state.volumes.slot_volumes import slot_volume_names
from manager.state.volumes.volumes import (
    find_volume_placement,
    pinned_volume_sources,
    services_pinned_to_volume,
    slot_of_volume,
)
from manager.store.base import StoreView
from manager.store.host_path_keys import overlap_keys

_ALL_SLOTS = ""

VolumeUserFinder = Callable[[StoreView, str], Iterable[tuple[Service, Mount]]]  # takes the volume's name


class Link(Enum):
    VOLUME = auto()
    SLOT_VOLUME = auto()
    HOST_PATH = auto()
    NAMESPACE = auto()
    LOOPBACK = auto()
    SOCKET = auto()
    MONITOR = auto()


SERVICE_LINKS = (Link.VOLUME, Link.HOST_PATH, Link.NAMESPACE)  # the hard links that apply to all tasks of a service
VOLUME_LINKS = (Link.VOLUME, Link.SLOT_VOLUME, Link.NAMESPACE)  # the hard links whose data can move


class ColocationGroup(NamedTuple):
    """Holds linked services, nearest first, and the volumes, written host paths and soft links that the search followed."""

    services: list[Service]
    volumes: list[str]
    written_paths: list[str]
    soft_links: list[Link]


def find_group(
    view: StoreView,
    service: Service,
    links: Collection[Link],
    slot: str = _ALL_SLOTS,
    find_users: VolumeUserFinder = services_pinned_to_volume,
) -> ColocationGroup:
    """Return the group of the service, or of one of its slots. The service is the group's first member."""
    stack = service.spec.labels.get(STACK_LABEL, "")
    if not _may_have_links(view, service, stack):
        return ColocationGroup([service], [], [], [])
    return _GroupSearch(view, links, stack, find_users).run(service, slot)


def _may_have_links(view: StoreView, service: Service, stack: str) -> bool:
    container = service.spec.task_template.container_spec
    if (container and container.mounts) or view.size(VolumePlacement, "owner", service.id):
        return True
    if is_in_sidecar_group(view, service):
        return True
    return bool(view.size(Service, "loopback", stack) or view.size(Service, "docker_socket", stack))


def colocated_volumes(
    view: StoreView, placement: VolumePlacement, find_users: VolumeUserFinder = services_pinned_to_volume
) -> list[VolumePlacement]:
    """Return the placements that move together with `placement`. The list includes it, and by default is the same for each of them."""
    own_name = placement.spec.name
    user = next(iter(find_users(view, own_name)), None)
    if user is None:
        return [placement]

    service, mount = user
    group = find_group(view, service, VOLUME_LINKS, slot_of_volume(view, mount.source, own_name), find_users)
    placements = {name: find_volume_placement(view, name) for name in sorted(group.volumes)}
    placements[own_name] = placement
    return [found for found in placements.values() if found]


class _GroupSearch:
    """Searches breadth-first, and follows each volume, host path and soft link once. Soft links apply only within `stack`."""

    def __init__(self, view: StoreView, links: Collection[Link], stack: str, find_users: VolumeUserFinder) -> None:
        self._view = view
        self._find_users = find_users
        self._links = links
        self._soft_members = {link: _soft_link_members(view, link, stack) for link in links}
        self._queue: list[tuple[Service, str]] = []
        self._queued_slots: set[tuple[str, str]] = set()
        self._services: dict[str, Service] = {}
        self._volumes: dict[str, None] = {}
        self._paths: dict[tuple[str, bool], None] = {}  # (path, whether it is written)
        self._soft_links: list[Link] = []

    def run(self, start: Service, start_slot: str) -> ColocationGroup:
        self._add(start, start_slot)
        for service, slot in self._queue:  # grows during the loop
            self._follow_soft_links(service)
            self._follow_namespaces(service)
            self._follow_host_paths(service)
            self._follow_volumes(service, slot)

        written_paths = [path for path, is_written in self._paths if is_written]
        return ColocationGroup([*self._services.values()], [*self._volumes], written_paths, self._soft_links)

    def _add(self, service: Service, slot: str = _ALL_SLOTS) -> None:
        if (service.id, slot) not in self._queued_slots:
            self._queued_slots.add((service.id, slot))
            self._services.setdefault(service.id, service)
            self._queue.append((service, slot))

    def _follow_soft_links(self, service: Service) -> None:
        for link, members in self._soft_members.items():
            if service.id in members and link not in self._soft_links:
                self._soft_links.append(link)
                for member in members.values():
                    self._add(member)

    def _follow_namespaces(self, service: Service) -> None:
        if Link.NAMESPACE in self._links and not is_one_off_command(service):
            for neighbor in list_neighbors(self._view, service):
                self._add(neighbor)

    def _follow_host_paths(self, service: Service) -> None:
        if Link.HOST_PATH not in self._links or not is_pinnable(service.spec):
            return
        template = service.spec.task_template
        written = set(written_local_paths(self._view, template))
        for path in mounted_local_paths(self._view, template):
            is_written = path in written
            if (path, is_written) in self._paths:
                continue
            self._paths[path, is_written] = None
            for other in services_sharing_path(self._view, path, self._services, only_writers=not is_written):
                self._add(other)

    def _follow_volumes(self, service: Service, slot: str) -> None:
        for name in self._linking_volumes(service, slot):
            if name in self._volumes or "{{" in name:  # other templates vary by node or task
                continue
            self._volumes[name] = None
            for other, mount in self._find_users(self._view, name):
                other_slot = slot_of_volume(self._view, mount.source, name)
                if other_slot == _ALL_SLOTS or Link.SLOT_VOLUME in self._links:
                    self._add(other, other_slot)

    def _linking_volumes(self, service: Service, slot: str) -> Iterator[str]:
        if Link.VOLUME not in self._links:
            return
        for source in pinned_volume_sources(self._view, service):
            if not SLOT_TEMPLATE.search(source):
                yield source
            elif Link.SLOT_VOLUME in self._links:
                slots = _running_slots(self._view, service) if slot == _ALL_SLOTS else [slot]
                yield from (SLOT_TEMPLATE.sub(each, source) for each in slots)
        if Link.SLOT_VOLUME in self._links:
            yield from slot_volume_names(self._view, service.id, None if slot == _ALL_SLOTS else int(slot))


def _running_slots(view: StoreView, service: Service) -> list[str]:
    return [str(task.slot) for task in view.find(Task, "service", service.id) if should_task_run(task)]


def services_sharing_path(
    view: StoreView, path: str, excluded: Container[str], *, only_writers: bool = False
) -> Iterator[Service]:
    """Yield the services that mount the path, a directory above it or a path below it, except for the `excluded` IDs."""
    services = {service.id: service for key in overlap_keys(path) for service in view.find(Service, "host_path", key)}
    for service in services.values():
        if service.id in excluded or not _can_link(service):
            continue
        template = service.spec.task_template
        paths = written_local_paths(view, template) if only_writers else mounted_local_paths(view, template)
        if paths_overlap(path, paths):
            yield service


def _soft_link_members(view: StoreView, link: Link, stack: str) -> dict[str, Service]:
    """Return the stack's services that the link joins, by ID. The result is empty for a hard link."""
    if link is Link.LOOPBACK:
        members = _loopback_members(view, stack)
    elif link is Link.SOCKET and find_socket_watchers(view, stack):
        members = sorted(filter(_can_follow_socket, view.find(Service, "stack", stack)), key=_service_name)
    elif link is Link.MONITOR:
        members = sorted(filter(is_host_monitor, view.find(Service, "host_monitor", stack)), key=_service_name)
    else:
        members = []
    return {service.id: service for service in members}


def _loopback_members(view: StoreView, stack: str) -> list[Service]:
    publishers = {service.id for service in view.find(Service, "loopback", stack)}
    if not publishers:
        return []
    services = view.find(Service, "stack", stack)
    candidates = [service for service in services if _can_link(service) and desired_replicas(service.spec.mode) == 1]
    members = [service for service in candidates if service.id in publishers or _uses_host_network(view, service)]
    members += _list_log_senders(candidates, members)
    return members if len(members) > 1 else []


def _list_log_senders(candidates: list[Service], members: list[Service]) -> list[Service]:
    """Return the other candidates whose log address is a loopback port of one of the members."""
    endpoints = (member.spec.endpoint_spec for member in members)
    ports = {port.published_port for endpoint in endpoints if endpoint for port in endpoint.ports if port.host_ip}
    others = (service for service in candidates if service not in members)
    return [each for each in others if find_loopback_log_port(each.spec.task_template) in ports]


def _uses_host_network(view: StoreView, service: Service) -> bool:
    networks = (view.get(Network, attachment.target) for attachment in service.spec.task_template.networks)
    return any(network is not None and network.spec.driver == "host" for network in networks)


def find_socket_watchers(view: StoreView, stack: str) -> list[Service]:
    """Return the stack's watchers, sorted by name."""
    return sorted(filter(_is_watcher, view.find(Service, "docker_socket", stack)), key=_service_name)


def has_socket_link(view: StoreView, service: Service) -> bool:
    watchers = find_socket_watchers(view, service.spec.labels.get(STACK_LABEL, ""))
    return bool(watchers) and _can_follow_socket(service)


def is_host_monitor(service: Service) -> bool:
    """Return whether the service has a MONITOR link."""
    has_one_task = desired_replicas(service.spec.mode) == 1
    return has_one_task and monitors_host(service.spec.task_template) and _is_watcher(service)


def has_constraints(service: Service) -> bool:
    placement = service.spec.task_template.placement
    return placement is not None and bool(placement.constraints)


def _is_watcher(service: Service) -> bool:
    if ONE_OFF_LABEL in service.spec.labels or desired_replicas(service.spec.mode) == 0:
        return False
    return _can_follow_socket(service) and not has_constraints(service)


def _can_follow_socket(service: Service) -> bool:
    placement = service.spec.task_template.placement
    is_spread = placement is not None and bool(placement.max_replicas or placement.preferences)
    return _can_link(service) and not is_spread


def _can_link(service: Service) -> bool:
    return is_pinnable(service.spec) and not service.pending_delete


def _service_name(service: Service) -> str:
    return service.spec.name
