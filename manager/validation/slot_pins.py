"""Rejects a spec of a `shoal up` service that would separate a task from its data, or move a running service as a side effect."""

from __future__ import annotations

from msgspec.structs import replace

from common.compose.names import STACK_LABEL
from common.compose.service_names import compose_service_key
from common.errors import Conflict
from common.model import Node, Service, ServiceSpec, SlotPin, Stack, Task, TaskSpec, VolumePlacement
from common.model.service import Placement
from common.one_off import ONE_OFF_LABEL
from common.specs.bind_mounts import paths_overlap
from manager.scheduling.scheduler.filters import node_satisfies_placement
from manager.state.lookup import node_name
from manager.state.tasks.slots import desired_replicas, has_job_mode, should_task_run
from manager.state.volumes.colocation import SERVICE_LINKS, find_group
from manager.state.volumes.slot_pins import (
    current_slot_pins,
    describe_pinned_data,
    find_path_pins,
    is_pinnable,
    repin_command,
    written_local_paths,
)
from manager.state.volumes.volumes import describe_nodes, find_volume_placement, placed_volume_names, task_mounts_volume
from manager.store.base import StoreView


def check_data_placement(view: StoreView, spec: ServiceSpec, current: Service | None) -> None:
    """Raise Conflict if `spec` cannot run with its data. Problems that the current spec already has are not reported."""
    if not is_pinnable(spec):
        return
    service = replace(current, spec=spec) if current else Service(id="", spec=spec)
    old = current.spec.task_template if current else TaskSpec()
    is_same_template = current is not None and old == spec.task_template
    if current is not None and not (is_same_template and current.spec.mode == spec.mode):
        check_host_paths_located(view, current, spec)
    if is_same_template:
        return

    pins = [pin for pin in current_slot_pins(view, service) if describe_pinned_data(view, pin, spec.task_template)]
    volumes = [found for name in placed_volume_names(service) if (found := find_volume_placement(view, name))]
    for pin in pins:
        _check_pin_allowed(view, spec, old, pin)
    _check_added_paths(view, spec, old, pins, volumes)
    if ONE_OFF_LABEL in spec.labels:
        _check_volumes_stay(view, spec, volumes)


def check_host_paths_located(view: StoreView, service: Service, spec: ServiceSpec) -> None:
    """Raise Conflict if the service would start with `spec` on any of several nodes, although only one has its host paths.

    Earlier releases stored no pins, and deleted the tasks of a service that was stopped or scaled to zero.
    """
    if not is_pinnable(spec) or has_job_mode(service) or not desired_replicas(spec.mode):
        return
    earlier = written_local_paths(view, service.spec.task_template)
    paths = [path for path in written_local_paths(view, spec.task_template) if path in earlier]
    if not paths or view.size(Task, "service", service.id) or not _has_earlier_release_revision(view, service):
        return

    group = find_group(view, replace(service, spec=spec), SERVICE_LINKS)
    has_volume = any(find_volume_placement(view, name) for name in group.volumes)
    if has_volume or find_path_pins(view, paths) or any(current_slot_pins(view, member) for member in group.services):
        return
    if sum(_allows_node(spec.task_template, node) for node in view.all(Node)) > 1:
        raise Conflict(
            f"service {spec.name} last ran under an earlier release, which did not record the node with its host path "
            f"{paths[0]}. Add `node.hostname == NODE` to its deploy.placement.constraints, and run `shoal up`",
            ("service", spec.name),
        )


def _has_earlier_release_revision(view: StoreView, service: Service) -> bool:
    key = compose_service_key(service.spec.name, service.spec.labels)
    stacks = view.find(Stack, "name", service.spec.labels.get(STACK_LABEL, ""))
    revisions = (revision for stack in stacks for revision in stack.revisions)
    return any(not revision.status and key in revision.project.get("services", {}) for revision in revisions)


def _check_pin_allowed(view: StoreView, spec: ServiceSpec, old: TaskSpec, pin: SlotPin) -> None:
    node = view.get(Node, pin.node_id)
    if node is None or _allows_node(spec.task_template, node) or not _allows_node(old, node):
        return
    raise Conflict(
        f"{describe_pinned_data(view, pin, spec.task_template)} of service {spec.name} is on node {pin.node_name}, which its "
        f"placement would exclude. To move the service, copy the data and run `{repin_command(view, spec.name, pin)}` first",
        ("service", spec.name),
    )


def _allows_node(template: TaskSpec, node: Node) -> bool:
    """Return whether the placement admits the node. A new spec may not have its image's platforms yet."""
    placement = replace(template.placement or Placement(), platforms=[])
    return node_satisfies_placement(node, replace(template, placement=placement))


def _check_added_paths(
    view: StoreView, spec: ServiceSpec, old: TaskSpec, pins: list[SlotPin], volumes: list[VolumePlacement]
) -> None:
    """Raise Conflict if a newly mounted host path has its data on another node than the rest of the service's data."""
    node_ids = {pin.node_id for pin in pins} or {placement.primary for placement in volumes}
    known = [*written_local_paths(view, old), *(path for pin in pins for path in pin.host_paths)]
    for path in written_local_paths(view, spec.task_template):
        if paths_overlap(path, known):
            continue
        nodes = (view.get(Node, pin.node_id) for pin in find_path_pins(view, (path,)))
        holders = {node.id for node in nodes if node and _allows_node(spec.task_template, node)}
        if holders and node_ids and holders.isdisjoint(node_ids):
            raise Conflict(
                f"host path {path} is on {describe_nodes(view, holders)}, but the other data of service {spec.name} is on "
                f"{describe_nodes(view, node_ids)}. Bring them together with `shoal volume move` or `shoal service repin`, or "
                f"run `shoal swarm update --shared-paths {path}` if all nodes share the path",
                ("service", spec.name),
            )
        node_ids = node_ids or holders


def _check_volumes_stay(view: StoreView, spec: ServiceSpec, volumes: list[VolumePlacement]) -> None:
    """Raise Conflict if the managers would move a volume that is in use, and restart its services, for a one-off command."""
    primaries = {placement.spec.name: node for placement in volumes if (node := view.get(Node, placement.primary))}
    for name, node in primaries.items():
        tasks = view.find(Task, "node", node.id)
        if not any(should_task_run(task) and task_mounts_volume(view, task, name) for task in tasks):
            continue
        other = next((other for other, holder in primaries.items() if holder.id != node.id), "")
        if other:
            obstacle = f"it also mounts volume {other} on node {node_name(primaries[other])}"
        elif not node_satisfies_placement(node, spec.task_template):
            obstacle = "its placement or a bind mount requires another node"
        else:
            continue
        destination = node_name(primaries[other]) if other else "NODE"
        raise Conflict(
            f"the command mounts volume {name}, which a running service uses on node {node_name(node)}, but {obstacle}. "
            f"Run a separate command for each node, or move the volume and restart its services with "
            f"`shoal volume move {name} {destination}`",
            ("volume", name),
        )
