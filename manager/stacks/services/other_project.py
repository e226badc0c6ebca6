"""Keeps the services that a client has attributed to another project of the same stack (common/service_selection.py)."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping

from msgspec.structs import replace

from common.compose.service_names import compose_service_key, project_service_key
from common.model import ContainerSpec, Node, Service, ServiceSpec
from common.service_selection import describe_other_project
from common.specs.bind_mounts import writable_host_paths
from manager.scheduling.scheduler.filters import node_satisfies_placement
from manager.stacks.plans.translate import PreparedDeployment
from manager.state.software import are_data_store_servers, is_data_store
from manager.store.base import StoreView
from manager.store.indices import claimed_ports, port_key
from manager.validation.web import have_conflicting_routes

_PATHS_WITHOUT_DATA = ("/etc/", "/run/", "/var/run/", "/tmp/", "/docker-entrypoint-initdb.d/")
_DATA_DIRECTORY = re.compile(r"^/var/lib/|data(/|$)")


def find_other_services(view: StoreView, stack: str, keys: Collection[str]) -> dict[str, ServiceSpec]:
    """Return the existing services with these keys, and their one-off jobs, by key."""
    specs = (service.spec for service in view.find(Service, "stack", stack) if not service.pending_delete)
    matches = (spec for spec in specs if project_service_key(spec.name, spec.labels) in keys)
    return {compose_service_key(spec.name, spec.labels): spec for spec in matches}


def keep_other_project(view: StoreView, prepared: PreparedDeployment) -> PreparedDeployment:
    """Treat its services like those of an inactive profile, except for those that a deployed service replaces."""
    deployment = prepared.deployment
    if deployment.remove_orphans or deployment.only or not deployment.other_services:
        return prepared

    keys = set(deployment.other_services).difference(deployment.inactive, prepared.services)
    others = find_other_services(view, prepared.name, keys)
    deployed = prepared.services.values()
    kept = [key for key, old in others.items() if not any(_replaces(view, new, old) for new in deployed)]
    if not kept:
        return prepared

    notes = [*deployment.notes, describe_other_project(kept)]
    for key in kept:
        notes += _describe_shared_data(prepared.services, key, others[key])
    return prepared._replace(deployment=replace(deployment, inactive=[*deployment.inactive, *kept], notes=notes))


def _replaces(view: StoreView, new: ServiceSpec, old: ServiceSpec) -> bool:
    return _takes_over_port(view, new, old) or have_conflicting_routes(new, old) or _takes_over_data(new, old)


def _takes_over_port(view: StoreView, new: ServiceSpec, old: ServiceSpec) -> bool:
    """Services on different nodes can publish the same port in host mode."""
    ours = _find_publish_modes(new)
    theirs = _find_publish_modes(old)
    modes = {mode for port in ours.keys() & theirs.keys() for mode in (ours[port], theirs[port])}
    if modes != {"host"}:
        return bool(modes)
    nodes = (node for node in view.all(Node) if node_satisfies_placement(node, old.task_template))
    return any(node_satisfies_placement(node, new.task_template) for node in nodes)


def _find_publish_modes(spec: ServiceSpec) -> dict[str, str]:
    ports = spec.endpoint_spec.ports if spec.endpoint_spec else ()
    return {port_key(port): port.publish_mode for port in claimed_ports(ports)}


def _takes_over_data(new: ServiceSpec, old: ServiceSpec) -> bool:
    """Return whether `new` is certainly a second server on a data store's files.

    A backup tool can have the same image and mounts, and a standby server can share an archive.
    """
    if not are_data_store_servers(new, old):
        return False
    sources = _find_data_directories(old).keys()
    return bool(sources) and sources <= _find_data_mounts(new).keys()


def _describe_shared_data(services: Mapping[str, ServiceSpec], key: str, store: ServiceSpec) -> Iterator[str]:
    """Warn about each service that may be either a tool or a second server."""
    if not is_data_store(store):
        return
    for name, spec in services.items():
        if _find_data_directories(store).items() & _find_data_mounts(spec).items():
            yield (
                f"{name} can write to the files of {key}, which stays: "
                f"if both are servers, stop one with `shoal stop {store.name}`, or they can corrupt the data"
            )


def _find_data_directories(store: ServiceSpec) -> dict[str, str]:
    """Omit mounts such as /backups, if another one has a conventional path for data."""
    mounts = _find_data_mounts(store)
    return {source: target for source, target in mounts.items() if _DATA_DIRECTORY.search(target)} or mounts


def _find_data_mounts(spec: ServiceSpec) -> dict[str, str]:
    """Map each writable volume, with its subpath, and each writable host path to its path in the container."""
    targets = {path: target for target, path in writable_host_paths(spec.task_template).items()}
    for mount in (spec.task_template.container_spec or ContainerSpec()).mounts:
        if mount.type == "volume" and not mount.anonymous and not mount.read_only:
            subpath = mount.volume_options.subpath if mount.volume_options else ""
            targets[f"{mount.source}/{subpath}"] = mount.target
    return {source: target for source, target in targets.items() if not f"{target}/".startswith(_PATHS_WITHOUT_DATA)}
