"""Rejects a replica count that would put several servers of a data store on one data directory.

Other services can share a volume on purpose, and get a warning (`shared_volume_warnings`). A count that is already deployed passes, also
after scaling to zero, and rollbacks are not checked.
"""

from __future__ import annotations

import re
from collections.abc import Iterable

from msgspec.structs import replace

from common.errors import InvalidArgument
from common.model import ContainerSpec, Service, ServiceSpec
from common.specs.bind_mounts import writable_host_paths
from common.specs.volume_placement import is_shared_storage
from manager.state.software import is_data_server
from manager.state.tasks.slots import desired_replicas, has_job_mode
from manager.state.volumes.data_directories import find_data_directories
from manager.state.volumes.volumes import single_writer_volume
from manager.store.base import Change, PutObject, StoreView

_PER_TASK_TEMPLATE = re.compile(r"\{\{[^}]*\.Task\.")


def check_data_store_scale(view: StoreView, before: Service | None, after: Service) -> None:
    """Raise InvalidArgument if `after` adds a server to a data directory that has one."""
    deployed = _count_deployed_servers(view, before) if before else {}
    for source, count in _count_servers(view, after).items():
        if count > deployed.get(source, 1):
            raise InvalidArgument(_describe_refusal(after.spec, source, count))


def check_planned_data_store_scale(view: StoreView, changes: Iterable[Change]) -> None:
    for change in changes:
        if isinstance(change, PutObject) and isinstance(change.object, Service):
            check_data_store_scale(view, view.get(Service, change.object.id), change.object)


def with_servers_before_zero(view: StoreView, before: Service, after: Service) -> Service:
    """Return the updated service with the counts to which it can return, if it has no replicas."""
    counts = _count_deployed_servers(view, before) if desired_replicas(after.spec.mode) == 0 else {}
    return replace(after, servers_before_zero=counts)


def _count_deployed_servers(view: StoreView, service: Service) -> dict[str, int]:
    counts = _count_servers(view, service)
    if desired_replicas(service.spec.mode) == 0:
        return service.servers_before_zero | counts
    return counts


def _count_servers(view: StoreView, service: Service) -> dict[str, int]:
    """Return the highest number of servers on each data directory that the service's tasks share."""
    spec = service.spec
    count = spec.autoscale.max if spec.autoscale else desired_replicas(spec.mode)
    if count is None or count < 2 or has_job_mode(service):
        return {}

    if not is_data_server(service) or _has_own_node_and_files(view, service):
        return {}
    return {source: count for source in find_data_directories(spec) if not _PER_TASK_TEMPLATE.search(source)}


def _has_own_node_and_files(view: StoreView, service: Service) -> bool:
    """Return whether each task runs on another node, and uses that node's files."""
    template = service.spec.task_template
    if template.placement is None or template.placement.max_replicas != 1:
        return False
    mounts = (template.container_spec or ContainerSpec()).mounts
    return not any(map(is_shared_storage, mounts)) and not single_writer_volume(view, service)


def _describe_refusal(spec: ServiceSpec, source: str, count: int) -> str:
    if source in writable_host_paths(spec.task_template).values():
        files = f"host path {source}"
        remedy = "set `max_replicas_per_node: 1`. If the servers only read that path, mount it with `:ro`"
    else:
        name = source.partition("/")[0]
        files = f"volume {name}"
        remedy = f"set the volume's name to {name}-{{{{.Task.Slot}}}}, which starts empty"
    return (
        f"service {spec.name} cannot have {count} replicas: several servers of a data store would corrupt {files}. "
        f"Keep one replica. For a cluster in which each member has its own data, {remedy}"
    )
