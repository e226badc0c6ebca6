"""Finds the `shoal up` services that must share a node because of a host path.

Two services are linked if one writes to a host path that the other mounts, or if both mount a volume that has a primary node.
Links are transitive: a service that mounts two paths can only run if the other users of both are on one node.

A weaker link joins the services of a stack that meet on a node's loopback interface, where one reverse proxy usually serves them all.
"""

from __future__ import annotations

from collections.abc import Collection, Container, Iterable, Iterator
from typing import NamedTuple

from common.compose.names import STACK_LABEL
from common.model import Network, Service, SlotPin
from common.specs.volume_placement import has_volume_affinity
from manager.state.slot_pins import is_pinnable, mounted_local_paths, paths_overlap, written_local_paths
from manager.state.slots import desired_replicas
from manager.store.base import StoreView
from manager.store.host_path_keys import overlap_keys


class PinGroup(NamedTuple):
    """Holds linked services, nearest first, with their volumes and the host paths that they write to."""

    services: list[Service]
    written_paths: list[str]
    volumes: list[str]


def find_pin_group(view: StoreView, service: Service, also_linked: Collection[Service] = ()) -> PinGroup:
    """Return the group of `service`, which is its first member. The services in `also_linked` count as linked to each other."""
    members = {service.id: service}
    queue = [service]
    visited_paths: dict[tuple[str, bool], None] = {}
    volumes: dict[str, None] = {}
    also_linked_ids = {other.id for other in also_linked}

    for member in queue:  # grows during the loop
        linked = [*also_linked] if member.id in also_linked_ids else []
        written = set(written_local_paths(view, member.spec.task_template))
        for path in mounted_local_paths(view, member.spec.task_template):
            if (path, path in written) not in visited_paths:
                visited_paths[path, path in written] = None
                linked += services_sharing_path(view, path, members, only_writers=path not in written)
        for name in placed_volume_names(member):
            if name not in volumes:
                volumes[name] = None
                linked += [other for other in view.find(Service, "volume", name) if _is_member(other)]
        for other in linked:
            if other.id not in members:
                members[other.id] = other
                queue.append(other)

    return PinGroup(queue, [path for path, is_written in visited_paths if is_written], [*volumes])


def find_loopback_services(view: StoreView, service: Service) -> list[Service]:
    """Return the single-task services of the service's stack that publish a loopback port, or reach one from the host's network."""
    stack = service.spec.labels.get(STACK_LABEL, "")
    publishers = {other.id for other in view.find(Service, "loopback", stack)}
    return [
        other
        for other in (view.find(Service, "stack", stack) if publishers else ())
        if _is_member(other) and desired_replicas(other.spec.mode) == 1
        if other.id in publishers or _uses_host_network(view, other)
    ]


def _uses_host_network(view: StoreView, service: Service) -> bool:
    networks = (view.get(Network, attachment.target) for attachment in service.spec.task_template.networks)
    return any(network is not None and network.spec.driver == "host" for network in networks)


def services_sharing_path(
    view: StoreView, path: str, excluded: Container[str], *, only_writers: bool = False
) -> Iterator[Service]:
    """Yield the services that mount the path, a directory above it or a path below it, except for the `excluded` IDs."""
    services = {service.id: service for key in overlap_keys(path) for service in view.find(Service, "host_path", key)}
    for service in services.values():
        if service.id in excluded or not _is_member(service):
            continue
        template = service.spec.task_template
        paths = written_local_paths(view, template) if only_writers else mounted_local_paths(view, template)
        if paths_overlap(path, paths):
            yield service


def find_path_pins(view: StoreView, paths: Iterable[str]) -> list[SlotPin]:
    """Return the stored pins with a host path that overlaps one of `paths`, including those of removed services."""
    keys = (key for path in paths for key in overlap_keys(path))
    return [*{pin.id: pin for key in keys for pin in view.find(SlotPin, "host_path", key)}.values()]


def placed_volume_names(service: Service) -> list[str]:
    """Return the volumes that all tasks of the service use on one primary node."""
    container = service.spec.task_template.container_spec
    mounts = container.mounts if container else ()
    return [m.source for m in mounts if has_volume_affinity(service.spec.mode, m) and "{{" not in m.source]


def _is_member(service: Service) -> bool:
    return is_pinnable(service.spec) and not service.pending_delete
