"""Checks the volumes that a deploy shares with other stacks.

Sharing is allowed, as in Docker Compose, and gets a warning. The exception is a second instance of a service on the first one's
files, which is what deploying a project under another name does to a volume with a fixed `name`. Whatever the image, it is refused,
even while the first one is stopped. A development node accepts it then. Of two that are deployed, only one can be started at a time.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from itertools import product

from common.compose.errors import ComposeError
from common.compose.names import STACK_LABEL
from common.compose.service_names import compose_service_key
from common.model import Node, Service, ServiceSpec, Task
from common.model.list_index import find_entries
from common.model.shared import Mount
from common.specs.bind_mounts import mount_host_path, normalize_host_path, paths_overlap
from common.specs.volume_placement import has_volume_affinity, is_global, is_shared_storage
from manager.scheduling.scheduler.filters import node_satisfies_placement
from manager.stacks.plans.plan import DeployRejected
from manager.state.lookup import redact_if_hidden, stack_name_of
from manager.state.overlay_view import view_after_changes
from manager.state.software import is_data_store
from manager.state.tasks.slots import is_task_stopped
from manager.state.volumes.group_locations import find_task_nodes
from manager.state.volumes.slot_pins import without_shared_paths
from manager.state.volumes.volumes import pinned_volume_sources
from manager.store.base import Change, StoreView
from manager.store.indices import TEMPLATE_KEY
from manager.validation import node_policy

_PER_SERVICE_TEMPLATE = re.compile(r"\{\{[^}]*\.(Service\.|Task\.(ID|Name)\b)")


def foreign_volume_warnings(view: StoreView, stack: str, services: Mapping[str, ServiceSpec]) -> Iterable[str]:
    """Warn about each service with a volume that another stack mounts too, except for external volumes that it only reads."""
    warnings = []
    for key, spec in services.items():
        for mount in _mounts(spec):
            if mount.external and mount.read_only:
                continue
            other = next((service for service, _ in _find_foreign_mounts(view, stack, mount)), None)
            if other is not None:
                access = "reads" if mount.read_only else "writes to"
                owner = redact_if_hidden(view, other, f"stack {stack_name_of(other)}")
                warnings.append(
                    f"service {key} {access} volume {mount.source}, which {owner} uses too. For separate data, give the "
                    "volume another `name`, or none"
                )
    return dict.fromkeys(warnings)


def check_no_second_data_store(view: StoreView, stack: str, services: Mapping[str, ServiceSpec]) -> None:
    """Raise DeployRejected if a service would begin to write the files of another stack's service of the same name."""
    counts_stopped = not node_policy.is_development_cluster(view)
    errors = []
    for key, spec in services.items():
        deployed = _list_written_volumes(view, spec.name)
        for mount, other in _find_namesake_writers(view, stack, key, spec, counts_stopped=counts_stopped):
            if mount.source not in deployed:
                errors.append(_describe_second_writer(view, stack, key, mount, other))
    _reject_second_writers(errors)


def check_no_second_data_store_starts(view: StoreView, changes: Sequence[Change]) -> None:
    """Apply the same rule to the stopped services that a transaction starts, unless the two have run together before."""
    started = [*_find_started_services(view, changes)]
    if not started:
        return

    planned = view_after_changes(view, changes)
    for service in started:
        key = compose_service_key(service.spec.name, service.spec.labels)
        stack = stack_name_of(service)
        for mount, other in _find_namesake_writers(planned, stack, key, service.spec, counts_stopped=False):
            if is_data_store(service.spec) or not _have_run_together(view, service, other):
                _reject_second_writers([_describe_second_writer(planned, stack, key, mount, other)])


def _reject_second_writers(errors: list[ComposeError]) -> None:
    if errors:
        raise DeployRejected(errors)


def _find_started_services(view: StoreView, changes: Sequence[Change]) -> Iterator[Service]:
    for change in changes:
        after = change.object
        if isinstance(after, Service) and not after.stopped:
            before = view.get(Service, after.id)
            if before is not None and before.stopped:
                yield after


def _describe_second_writer(view: StoreView, stack: str, key: str, mount: Mount, other: Service) -> ComposeError:
    writer = redact_if_hidden(view, other, f"service {key} of stack {stack_name_of(other)}")
    removal = redact_if_hidden(view, other, f"that stack with `shoal down -p {stack_name_of(other)}`")
    return ComposeError(
        f"services.{key}",
        f"{writer} already writes to volume {mount.source}, and a second instance could corrupt it. "
        f"For new, empty data, give the volume another `name` in stack {stack} only, with an override file "
        f"or a variable. If the data belongs to stack {stack}, do that in the other stack instead, or remove "
        f"{removal}, without -v. To allow both writers, declare the volume with only its "
        "`name` and `external: true`",
    )


def _list_written_volumes(view: StoreView, service_name: str) -> set[str]:
    deployed = (service for service in view.find(Service, "name", service_name.lower()) if not service.pending_delete)
    return {mount.source for service in deployed for mount in _mounts(service.spec) if not mount.read_only}


def _have_run_together(view: StoreView, first: Service, second: Service) -> bool:
    """Return whether the task history shows both services running at the same time."""
    pairs = product(_list_uptimes(view, first), _list_uptimes(view, second))
    return any(start < other_end and other_start < end for (start, end), (other_start, other_end) in pairs)


def _list_uptimes(view: StoreView, service: Service) -> Iterator[tuple[datetime, datetime]]:
    for task in view.find(Task, "service", service.id):
        status = task.status
        if status.up_since is not None:
            yield status.up_since, status.timestamp if status.state.terminal else view.now


def _stays_stopped(view: StoreView, service: Service) -> bool:
    """Return whether the service has finished stopping, and only a user can start it again."""
    if not service.stopped or service.resumes_after_restore or service.import_node:
        return False
    return all(is_task_stopped(view, task) for task in view.find(Task, "service", service.id))


def _find_namesake_writers(
    view: StoreView, stack: str, key: str, spec: ServiceSpec, *, counts_stopped: bool
) -> Iterator[tuple[Mount, Service]]:
    if not stack:
        return
    for mount in _mounts(spec):
        writers = _find_writers_of_mount(view, stack, key, spec, mount)
        if other := next((each for each in writers if counts_stopped or not _stays_stopped(view, each)), None):
            yield mount, other


def _find_writers_of_mount(view: StoreView, stack: str, key: str, spec: ServiceSpec, mount: Mount) -> Iterator[Service]:
    if mount.read_only or mount.external:
        return
    for other, other_mount in _find_foreign_mounts(view, stack, mount):
        if other_mount.read_only or compose_service_key(other.spec.name, other.spec.labels) != key:
            continue
        has_same_files = paths_overlap(_subpath(mount), [_subpath(other_mount)])
        if has_same_files and _is_same_copy(view, spec, mount, other, other_mount):
            yield other


def _find_foreign_mounts(view: StoreView, stack: str, mount: Mount) -> Iterator[tuple[Service, Mount]]:
    """Yield the other stacks' mounts of the same volume, oldest service first. A stack that declares it as external does not count."""
    if mount.type != "volume" or mount.anonymous or _PER_SERVICE_TEMPLATE.search(mount.source):
        return
    index_key = TEMPLATE_KEY if TEMPLATE_KEY in mount.source else mount.source
    for service in view.find(Service, "volume", index_key):
        if service.spec.labels.get(STACK_LABEL, stack) == stack or service.pending_delete:
            continue
        for other_mount in find_entries(_mounts(service.spec), _mount_source, mount.source):
            if not other_mount.external:
                yield service, other_mount


def _is_same_copy(view: StoreView, spec: ServiceSpec, mount: Mount, other: Service, other_mount: Mount) -> bool:
    """Return whether a task of `spec` would get the other service's copy of the volume, instead of one on another node."""
    if _is_same_network_storage(view, mount, other_mount):
        return True

    own_nodes = _eligible_nodes(view, spec)
    other_nodes = {*find_task_nodes(view, (other,))}
    can_volume_move = mount.source in pinned_volume_sources(view, other)
    if can_volume_move or not other_nodes:
        other_nodes |= _eligible_nodes(view, other.spec)
    if own_nodes.isdisjoint(other_nodes):
        return False

    follows_data = has_volume_affinity(spec.mode, mount) or bool(mount_host_path(mount))
    if follows_data or is_global(spec.mode):
        return True
    occupies_all_nodes = is_global(other.spec.mode) or len(other_nodes) == 1
    return occupies_all_nodes and own_nodes <= other_nodes


def _is_same_network_storage(view: StoreView, mount: Mount, other: Mount) -> bool:
    options = _driver_options(mount)
    if not is_shared_storage(mount) or options != _driver_options(other):
        return False
    if path := mount_host_path(mount):
        return not without_shared_paths(view, [path])
    is_node_local = options.get("type") == "tmpfs" or options.get("device", "").startswith("/dev/")
    return not is_node_local


def _eligible_nodes(view: StoreView, spec: ServiceSpec) -> set[str]:
    return {node.id for node in view.all(Node) if node_satisfies_placement(node, spec.task_template)}


def _driver_options(mount: Mount) -> Mapping[str, str]:
    driver = mount.volume_options.driver_config if mount.volume_options else None
    return driver.options if driver else {}


def _subpath(mount: Mount) -> str:
    subpath = mount.volume_options.subpath if mount.volume_options else ""
    return normalize_host_path(f"/{subpath}")


def _mount_source(mount: Mount) -> str:
    return mount.source


def _mounts(spec: ServiceSpec) -> Sequence[Mount]:
    container = spec.task_template.container_spec
    return container.mounts if container else ()
