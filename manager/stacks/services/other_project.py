"""Keeps the services that a client has attributed to another project of the same stack (common/service_selection.py)."""

from __future__ import annotations

from collections.abc import Collection

from msgspec.structs import replace

from common.compose.service_names import compose_service_key, project_service_key
from common.model import ContainerSpec, Service, ServiceSpec
from common.service_selection import describe_other_project
from common.specs.bind_mounts import writable_host_paths
from manager.stacks.plans.translate import PreparedDeployment
from manager.state.services.software import is_data_store
from manager.store.base import StoreView
from manager.store.indices import claimed_ports, port_key
from manager.validation.web import have_conflicting_routes

_PATHS_WITHOUT_DATA = ("/etc/", "/run/", "/var/run/", "/tmp/")  # clients share settings and sockets there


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
    kept = [key for key, old in others.items() if not any(_replaces(new, old) for new in prepared.services.values())]
    if not kept:
        return prepared

    notes = [*deployment.notes, describe_other_project(kept)]
    return prepared._replace(deployment=replace(deployment, inactive=[*deployment.inactive, *kept], notes=notes))


def _replaces(new: ServiceSpec, old: ServiceSpec) -> bool:
    return bool(_list_ports(new) & _list_ports(old)) or have_conflicting_routes(new, old) or _takes_over_data(new, old)


def _list_ports(spec: ServiceSpec) -> set[str]:
    ports = spec.endpoint_spec.ports if spec.endpoint_spec else ()
    return set(map(port_key, claimed_ports(ports)))


def _takes_over_data(new: ServiceSpec, old: ServiceSpec) -> bool:
    """Return whether `new` would be a second server on a data store's files. A backup tool mounts them read-only or elsewhere."""
    if not is_data_store(old):
        return False
    ours = _find_data_mounts(new)
    theirs = _find_data_mounts(old)
    return any(is_data_store(new) or ours[source] == theirs[source] for source in ours.keys() & theirs.keys())


def _find_data_mounts(spec: ServiceSpec) -> dict[str, str]:
    """Map each writable volume, with its subpath, and each writable host path to its path in the container."""
    targets = {path: target for target, path in writable_host_paths(spec.task_template).items()}
    for mount in (spec.task_template.container_spec or ContainerSpec()).mounts:
        if mount.type == "volume" and not mount.anonymous and not mount.read_only:
            subpath = mount.volume_options.subpath if mount.volume_options else ""
            targets[f"{mount.source}/{subpath}"] = mount.target
    return {source: target for source, target in targets.items() if not f"{target}/".startswith(_PATHS_WITHOUT_DATA)}
