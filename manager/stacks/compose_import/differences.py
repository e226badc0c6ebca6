"""Lists what an import changes for the project's services and for the rest of its server."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from ipaddress import ip_address

from common.model import Node, PortConfig, Service, Task
from common.model.compose_import import FoundComposeProject, ImportDifference
from common.specs.bind_mounts import paths_overlap
from manager.stacks.compose_import.checks import has_same_image_name
from manager.stacks.compose_import.mounts import MountMatcher, container_spec_of
from manager.stacks.compose_import.networks import Specs, compare_networks
from manager.stacks.plans.translate import PreparedDeployment
from manager.store.base import StoreView
from manager.store.host_path_keys import overlap_keys

_IN_PLACE_HINT = "To use it in place instead, mount it by its absolute path"


def find_differences(
    view: StoreView, prepared: PreparedDeployment, specs: Specs, project: FoundComposeProject, mounts: MountMatcher
) -> list[ImportDifference]:
    differences = [
        *project.differences,
        *mounts.differences,
        *_compare_replicas(prepared, project),
        *_compare_images(prepared, project),
        *compare_networks(prepared, specs, project),
        *_describe_opened_ports(view, specs),
        *_describe_split_paths(view, project, mounts),
        *map(_describe_copy, sorted(mounts.copied_paths)),
        *_describe_host_references(project, mounts),
        *map(_describe_placeholder, project.containers_without_fence),
    ]
    return [*dict.fromkeys(differences)]


def _compare_replicas(prepared: PreparedDeployment, project: FoundComposeProject) -> Iterator[ImportDifference]:
    counts = Counter(container.service for container in project.containers)
    running = {container.service for container in project.containers if container.is_running}
    for key, spec in prepared.services.items():
        replicas = spec.mode.replicated.replicas if spec.mode.replicated else None
        if replicas is None:
            replicas = 1
        if replicas != counts[key]:
            text = f"service {key}: the number of containers changes from {counts[key]} to {replicas}"
            yield ImportDifference(text=text, needs_acceptance=not counts[key])
        elif replicas and running and key not in running:
            has_ports = bool(spec.endpoint_spec and spec.endpoint_spec.ports)
            yield ImportDifference(text=f"service {key}: it is stopped, and starts again", needs_acceptance=has_ports)


def _compare_images(prepared: PreparedDeployment, project: FoundComposeProject) -> Iterator[ImportDifference]:
    for container in project.containers:
        key = container.service
        if key not in prepared.services or key in prepared.deployment.built_services:
            continue
        if not has_same_image_name(container, prepared.services[key]):
            image = container_spec_of(prepared.services[key]).image
            text = f"service {key}: Image changes from {container.image} to {image}"
            yield ImportDifference(text=text, needs_acceptance=False)
        elif container.has_lost_image:
            text = (
                f"service {key}: Docker no longer has its container's image, so it gets the current {container.image}"
            )
            yield ImportDifference(text=text)


def _describe_opened_ports(view: StoreView, specs: Specs) -> Iterator[ImportDifference]:
    if view.count(Node) < 2:
        return
    for key, spec in specs.items():
        for port in spec.endpoint_spec.ports if spec.endpoint_spec else ():
            is_on_every_node = port.publish_mode != "host" or spec.mode.global_ is not None
            if is_on_every_node and not _is_loopback_only(port):
                name = f"port {port.published_port}" if port.published_port else f"the port for {port.target_port}"
                yield ImportDifference(
                    text=f"service {key}: {name}/{port.protocol} opens on every node, and this server's firewall rules "
                    "do not protect the others. To keep it on one node, publish it with `mode: host`"
                )


def _is_loopback_only(port: PortConfig) -> bool:
    return bool(port.host_ip) and ip_address(port.host_ip).is_loopback


def _describe_split_paths(
    view: StoreView, project: FoundComposeProject, mounts: MountMatcher
) -> Iterator[ImportDifference]:
    """Name the other containers, and the services of earlier imports, that would keep the original of a copied path."""
    for path in sorted(mounts.replaced_paths):
        users = [f"container {name}" for name, paths in project.outside_mounts.items() if paths_overlap(path, paths)]
        users += [f"service {name}" for name in _find_mounting_services(view, path, project.node_id)]
        for user in sorted(users):
            yield ImportDifference(text=f"{user} shares {path}, but the stack gets a separate copy. {_IN_PLACE_HINT}")


def _find_mounting_services(view: StoreView, path: str, node_id: str) -> set[str]:
    services = (service for key in overlap_keys(path) for service in view.find(Service, "host_path", key))
    return {
        service.spec.name
        for service in services
        if any(task.node_id == node_id for task in view.find(Task, "service", service.id))
    }


def _describe_copy(path: str) -> ImportDifference:
    text = (
        f"{path} becomes a copy: later changes on the server and in the stack do not reach each other. {_IN_PLACE_HINT}"
    )
    return ImportDifference(text=text, needs_acceptance=False)


def _describe_host_references(project: FoundComposeProject, mounts: MountMatcher) -> Iterator[ImportDifference]:
    copied = {source for volume in mounts.volumes.values() for source in volume.sources.values()}
    for file, terms in project.host_references.items():
        if outdated := sorted(copied.intersection(terms)):
            yield ImportDifference(text=f"{file} mentions {outdated[0]}, which no longer changes. {_IN_PLACE_HINT}")
        elif names := [container.name for container in project.containers if container.name in terms]:
            yield ImportDifference(text=f"{file} mentions container {names[0]}, which no longer runs: use `shoal exec`")
        else:
            text = f"{file} mentions {terms[0]}: update it if it runs `docker compose` or reads the project's data"
            yield ImportDifference(text=text, needs_acceptance=False)


def _describe_placeholder(name: str) -> ImportDifference:
    return ImportDifference(
        text=f"container {name} is removed after the import, because it has no private network that could keep it from "
        "starting. Save any files outside its mounts with `docker cp` first"
    )
