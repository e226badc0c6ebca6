"""Finds running `shoal up` services whose data is not where their compose file suggests."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator

from common.compose.names import STACK_LABEL
from common.model import Node, Service, Task
from common.model.shared import Mount
from common.model.slot_pin import AnonymousVolume
from common.protocol.checkup import WARNING
from common.specs.inner_volumes import find_outer_mount
from common.specs.volume_names import SLOT_TEMPLATE
from manager.findings.finding import Finding, Kind
from manager.findings.images import missing_image_findings
from manager.scheduling.scheduler.read_only_paths import find_volume_path_requirements
from manager.state.images.standby import find_service_placements
from manager.state.lookup import node_name, summarize_names
from manager.state.tasks.slots import should_task_run
from manager.state.volumes.colocation import Link, find_group, find_socket_watchers, services_sharing_path
from manager.state.volumes.group_locations import find_task_nodes
from manager.state.volumes.idle_readers import find_failover_users
from manager.state.volumes.sidecar_volumes import with_sidecar_members
from manager.state.volumes.slot_pins import (
    current_slot_pins,
    current_volumes,
    describe_pinned_data,
    is_pinnable,
    read_only_local_paths,
    written_local_paths,
)
from manager.state.volumes.volumes import describe_nodes, find_volume_placement, includes_inner_volumes, is_node_ready
from manager.store.base import StoreView


def data_location_findings(view: StoreView, service: Service) -> Iterator[Finding]:
    yield from missing_image_findings(view, service)
    if is_pinnable(service.spec) and not service.pending_delete:
        yield from dict.fromkeys(_hidden_data_findings(view, service))
        yield from _blocked_failover_findings(view, service)
        yield from _lacking_path_findings(view, service)
        yield from _split_path_findings(view, service)
        yield from _split_socket_group_findings(view, service)


def _hidden_data_findings(view: StoreView, service: Service) -> Iterator[Finding]:
    """Report anonymous volumes below a protected mount. A file that declares one there excludes that path deliberately."""
    container = service.spec.task_template.container_spec
    if container is None or not view.size(Node, "anonymous_volume", service.spec.name):
        return
    for pin in current_slot_pins(view, service):
        node = view.get(Node, pin.node_id)
        if node is None:
            continue
        for inner_name, volume in current_volumes(service, node).items():
            mount = find_outer_mount(container.mounts, volume.path)
            if mount is None or volume.slot != pin.slot or not volume.has_data:
                continue
            name = SLOT_TEMPLATE.sub(str(pin.slot), mount.source)
            protection = _describe_protection(view, name)
            if protection and not includes_inner_volumes(view, name):
                text = (
                    f"service {service.spec.name} writes {volume.path} to an anonymous volume, because its image declares that "
                    f"path as a VOLUME: the {protection} of volume {name} at {mount.target} do not contain this data"
                )
                hint = _describe_correction(service, node, mount, inner_name, volume)
                yield Finding(Kind.DATA_LOCATION, WARNING, service.spec.name, text, hint)


def _describe_correction(service: Service, node: Node, outer: Mount, name: str, volume: AnonymousVolume) -> str:
    """Return the steps that copy an anonymous volume to a named one, which takes its place."""
    declared = f"{service.spec.name}-{re.sub(r'[^a-zA-Z0-9_.-]', '-', posixpath.basename(volume.path))}"
    if template := SLOT_TEMPLATE.search(outer.source):
        declared += f"-{template[0]}"
    copy = SLOT_TEMPLATE.sub(str(volume.slot), declared)
    return (
        f"run `shoal stop {service.spec.name}`, and on node {node_name(node)} "
        f"`shoal run --rm -v {name}:/from -v {copy}:/to busybox cp -a /from/. /to`. Then add a volume with "
        f"`name: {declared}` and the same `x-shoal` settings, mount it at {volume.path} too, and run `shoal up`"
    )


def _describe_protection(view: StoreView, volume: str) -> str:
    placement = find_volume_placement(view, volume)
    if placement is None:
        return ""
    kinds = {"replicas": bool(placement.spec.copies), "backups": placement.spec.backup is not None}
    return " and ".join(kind for kind, is_enabled in kinds.items() if is_enabled)


def _blocked_failover_findings(view: StoreView, service: Service) -> Iterator[Finding]:
    """Report the first replicated volume that cannot fail over, because its service has other data on the primary."""
    template = service.spec.task_template
    if template.placement and template.placement.pinned:
        return  # its deploy has reported that no replica can be created
    for pin in current_slot_pins(view, service):
        data = describe_pinned_data(view, pin, template)
        for mount in template.container_spec.mounts if data and template.container_spec else ():
            placement = find_volume_placement(view, SLOT_TEMPLATE.sub(str(pin.slot), mount.source))
            if placement and placement.spec.copies:
                text = (
                    f"volume {placement.spec.name} does not fail over automatically, because service {service.spec.name} "
                    f"also has data in {data} on node {pin.node_name}"
                )
                hint = "copy the data to a named volume, and mount that instead, with `copies` or with `empty: allowed`"
                yield Finding(Kind.DATA_LOCATION, WARNING, service.spec.name, text, hint)
                return


def _lacking_path_findings(view: StoreView, service: Service) -> Iterator[Finding]:
    """Report the first volume that cannot fail over, because all of its replica nodes lack a path that the service reads."""
    if not read_only_local_paths(view, service.spec.task_template):
        return
    for placement in find_service_placements(view, service):
        replicas = [node for id in placement.replicas if (node := view.get(Node, id))]
        users = with_sidecar_members(view, find_failover_users(view, placement.spec.name))
        for requirement in find_volume_path_requirements(view, placement.spec.name, users) if replicas else ():
            is_primary_ready = is_node_ready(view, placement.primary)
            lacks_path = requirement.is_known_to_lack_path if is_primary_ready else requirement.find_lacking_path
            if requirement.pin.service_id == service.id and all(lacks_path(node) for node in replicas):
                path = requirement.find_lacking_path(replicas[0])
                text = (
                    f"volume {placement.spec.name} does not fail over automatically, because service {service.spec.name} "
                    f"reads host path {path}, which node {node_name(replicas[0])} lacks"
                )
                yield Finding(Kind.DATA_LOCATION, WARNING, service.spec.name, text, f"copy {path} to that node")
                return


def _split_path_findings(view: StoreView, service: Service) -> Iterator[Finding]:
    """Report a host path whose users run on several nodes, unless their placement settings ask for that."""
    if _has_explicit_placement(service):
        return
    for path in written_local_paths(view, service.spec.task_template):
        others = services_sharing_path(view, path, (service.id,))
        users = [service, *(other for other in others if not _has_explicit_placement(other))]
        tasks = [task for user in users for task in view.find(Task, "service", user.id) if should_task_run(task)]
        node_ids = {task.node_id for task in tasks} - {""}
        if len(node_ids) > 1:
            text = (
                f"service {service.spec.name} writes to host path {path}, but the tasks that mount it run on "
                f"{describe_nodes(view, node_ids)}, which have separate files"
            )
            hint = (
                f"bring them together with `shoal service repin`, or run `shoal swarm update --shared-paths {path}` "
                "if all nodes share the path"
            )
            yield Finding(Kind.DATA_LOCATION, WARNING, service.spec.name, text, hint)


def _split_socket_group_findings(view: StoreView, service: Service) -> Iterator[Finding]:
    """Report the services that a watcher's socket does not list, unless their placement settings ask for that."""
    watchers = find_socket_watchers(view, service.spec.labels.get(STACK_LABEL, ""))
    if all(watcher.id != service.id for watcher in watchers):
        return
    group = find_group(view, service, [Link.SOCKET])
    own_nodes = {*find_task_nodes(view, (service,))}
    unplaced = [other for other in group.services if not _has_explicit_placement(other)]
    hidden = [other.spec.name for other in unplaced if not own_nodes.issuperset(find_task_nodes(view, (other,)))]
    if own_nodes and hidden:
        text = (
            f"service {service.spec.name} mounts the Docker socket of {describe_nodes(view, own_nodes)}, which does not "
            f"list the containers of {summarize_names(hidden)} on other nodes"
        )
        hint = (
            "move their data with `shoal volume move` or `shoal service repin`, check that the node has enough free "
            "resources, and run `shoal up --force-recreate`"
        )
        yield Finding(Kind.SOCKET_GROUP, WARNING, service.spec.name, text, hint)


def _has_explicit_placement(service: Service) -> bool:
    placement = service.spec.task_template.placement
    return placement is not None and bool(placement.constraints or placement.max_replicas)
