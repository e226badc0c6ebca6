"""Makes a deploy recreate a service with `volumes_from` if it may have other mounts by now, because their owner has a new version.

Like Compose, which hashes the owner's container ID, this affects only the services that the deploy includes.
"""

from __future__ import annotations

from collections.abc import Mapping
from graphlib import CycleError, TopologicalSorter

from msgspec.structs import replace

from common.compose.names import OWNER_VERSIONS_LABEL
from common.compose.sidecars import list_owner_names
from common.model import Service, ServiceSpec
from common.specs.single_node import referenced_service, split_volume_source
from manager.store.base import StoreView


def list_volume_owners(spec: ServiceSpec) -> list[str]:
    container = spec.task_template.container_spec
    sources = (split_volume_source(entry)[0] for entry in container.volumes_from) if container else ()
    return [*filter(None, map(referenced_service, sources))]


def order_owners_first(specs: Mapping[str, ServiceSpec]) -> list[str]:
    """Return the keys of `specs`, with each service after those whose volumes or namespaces it uses."""
    keys = {spec.name: key for key, spec in specs.items()}
    names = {key: (*list_volume_owners(spec), *list_owner_names(spec.task_template)) for key, spec in specs.items()}
    owners = {key: [keys[name] for name in names[key] if name in keys] for key in specs}
    try:
        return [*TopologicalSorter(owners).static_order()]
    except CycleError:  # the translation reports it
        return [*specs]


def with_owner_versions(planned: StoreView, spec: ServiceSpec) -> ServiceSpec:
    owners = [service for name in list_volume_owners(spec) for service in planned.find(Service, "name", name)]
    container = spec.task_template.container_spec
    if not owners or container is None:
        return spec
    versions = ",".join(f"{owner.id}.{owner.spec_version.index}" for owner in owners)
    container = replace(container, labels={**container.labels, OWNER_VERSIONS_LABEL: versions})
    return replace(spec, task_template=replace(spec.task_template, container_spec=container))
