"""Describes the ports, mounts and backup schedules that count as deployed, so that only a change to them stops a deploy.

That includes what a service had when `down` or `rm` removed it without its volumes. The record is stored with the stack's variables,
because it must outlast the stack. A service that exists takes precedence over its record, so a deploy need not write it.
"""

from __future__ import annotations

import posixpath
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from common.compose.service_names import cluster_service_name, display_service_name
from common.model import ContainerSpec, Deployment, Service, ServiceSpec, StackVariables
from common.model.shared import EMPTY_ALLOWED, EMPTY_LABEL, Mount
from common.model.variables import ServiceFootprint
from common.notation.backups import BACKUP_LABEL
from common.specs.bind_mounts import writable_host_paths
from common.specs.database_ports import DatabasePort, find_database_ports
from common.specs.volume_labels import REPROVISION_LABEL, mount_placement_labels
from manager.stacks.deploys.data_writers import record_removed_writers
from manager.stacks.plans.translate import PreparedDeployment, prepare_deployment
from manager.stacks.revisions import find_stack
from manager.stacks.selection.coverage import find_services_by_key
from manager.stacks.services.removed_services import MAX_REMOVED_SERVICES
from manager.stacks.variables.pending_record import with_updated_record
from manager.stacks.variables.variable_scope import find_variables_record
from manager.state.previews.previews import find_group_of_stack
from manager.store.base import Change, StoreView

Footprints = dict[str, ServiceFootprint]  # by compose key


class DeployedFootprints(NamedTuple):
    current: Footprints
    removed: Footprints

    def find(self, key: str) -> ServiceFootprint | None:
        return self.current.get(key) or self.removed.get(key)


def find_deployed_footprints(view: StoreView, prepared: PreparedDeployment) -> DeployedFootprints:
    services = find_services_by_key(view, prepared.name)
    current = {key: describe_footprint(service.spec) for key, service in services.items()}

    record = find_variables_record(view, prepared.name)
    removed = _without_outdated(view, prepared.name, record.footprints if record else {})
    removed |= _find_in_revision(view, prepared.name, prepared.services.keys() - current.keys())
    return DeployedFootprints(current, {key: each for key, each in removed.items() if key not in current})


def _without_outdated(view: StoreView, name: str, footprints: Footprints) -> Footprints:
    """Drop the records of services that a deploy has removed, because they ran again after their record was written."""
    stack = find_stack(view, name)
    if stack is None:
        return dict(footprints)

    outdated = {each.name for each in stack.removed_services}
    return {key: each for key, each in footprints.items() if cluster_service_name(name, key) not in outdated}


def _find_in_revision(view: StoreView, name: str, keys: Collection[str]) -> Footprints:
    """`service rm` records nothing, but leaves the service in the current revision."""
    stack = find_stack(view, name)
    if stack is None or stack.current_revision.progress.keys().isdisjoint(keys):
        return {}
    revision = stack.current_revision
    specs = prepare_deployment(name, Deployment(project=revision.project)).services
    return {key: describe_footprint(specs[key]) for key in keys if key in specs and key in revision.progress}


def describe_footprint(spec: ServiceSpec) -> ServiceFootprint:
    volumes = [mount for mount in list_mounts(spec) if mount.type == "volume" and not mount.anonymous]
    sources = {mount.target: mount.source for mount in volumes if not (mount.read_only or may_start_empty(mount))}
    sources |= writable_host_paths(spec.task_template)
    return ServiceFootprint(
        database_ports=[port.numbers for port in list_database_ports(spec)],
        data_mounts={posixpath.normpath(target): source for target, source in sources.items()},
        backups=dict(list_backup_schedules(spec)),
        image=image_repository(spec) if sources else "",
    )


def image_repository(spec: ServiceSpec) -> str:
    container = spec.task_template.container_spec
    directory, _, name = (container.image if container else "").partition("@")[0].rpartition("/")
    return f"{directory}/{name.partition(':')[0]}"


def list_mounts(spec: ServiceSpec) -> Sequence[Mount]:
    return (spec.task_template.container_spec or ContainerSpec()).mounts


def may_start_empty(mount: Mount) -> bool:
    """Return whether the volume has `empty: allowed`, which is stored in two ways."""
    labels = mount.volume_options.labels if mount.volume_options else {}
    return labels.get(EMPTY_LABEL) == EMPTY_ALLOWED or labels.get(REPROVISION_LABEL) == "on"


def list_database_ports(spec: ServiceSpec) -> list[DatabasePort]:
    ports = spec.endpoint_spec.ports if spec.endpoint_spec else []
    return find_database_ports(display_service_name(spec.name, spec.labels), msgspec.to_builtins(ports))


def list_backup_schedules(spec: ServiceSpec) -> Iterator[tuple[str, str]]:
    """Yield the name of each volume with a schedule, and the schedule's label."""
    for mount in list_mounts(spec):
        if schedule := mount_placement_labels(mount).get(BACKUP_LABEL):
            yield mount.source, schedule


def with_removed_footprints(
    view: StoreView, stack: str, changes: Sequence[Change], removed: Collection[str], *, forgets: bool
) -> Sequence[Change]:
    """Add the record and the data writers to `changes`, which affect only the stack's variables. `removed` has full service names.

    With `forgets`, the records of those services are deleted instead, and all records if no service stays.
    """
    if find_group_of_stack(view, stack):
        return changes
    services = find_services_by_key(view, stack)
    leaving = {key: each for key, each in services.items() if each.spec.name in removed}

    def update(record: StackVariables) -> StackVariables:
        previous = _without_outdated(view, stack, record.footprints)
        footprints = {key: each for key, each in previous.items() if key not in services}
        if not forgets:
            footprints |= _describe_removed(leaving)
        elif leaving.keys() == services.keys():
            footprints = {}
        record = record_removed_writers(view, record, removed, forgets=forgets)
        return replace(record, footprints=dict([*footprints.items()][-MAX_REMOVED_SERVICES:]))

    return with_updated_record(view, stack, changes, update)


def _describe_removed(services: Mapping[str, Service]) -> Footprints:
    footprints = {key: describe_footprint(service.spec) for key, service in services.items()}
    return {key: each for key, each in footprints.items() if each != ServiceFootprint()}
