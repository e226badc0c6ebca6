"""Decides which images a node keeps, so that a failover or a move of a volume needs no registry.

A node that has a copy of a replicated volume stands by for the services that mount it. It also stands by for the stateless services
of their stacks, which may run on the node that fails. A *group* is a stack's name, or the ID of a service that is in no stack.
manager/scheduling/scheduler/standby_nodes.py selects further nodes for stateless services, and
manager/loops/images/drain_images.py those that a drain waits for.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

from common.compose.names import STACK_LABEL
from common.model import Node, Service, Task, TaskState, VolumePlacement
from common.one_off import ONE_OFF_LABEL
from common.specs.volume_placement import is_global
from manager.state.tasks.sidecars import list_other_members
from manager.state.tasks.specs import is_replaced_version
from manager.state.volumes.sidecar_volumes import with_sidecar_members
from manager.state.volumes.slot_pins import is_pinnable, written_local_paths
from manager.state.volumes.slot_volumes import find_slot_placements
from manager.state.volumes.volumes import (
    find_volume_placement,
    mounted_volume_names,
    pinned_volume_sources,
    services_pinned_to_volume,
)
from manager.store.base import StoreView


def standby_group(service: Service) -> str:
    return service.spec.labels.get(STACK_LABEL) or service.id


def find_standby_groups(view: StoreView, placement: VolumePlacement) -> set[str]:
    """Return the groups for which the volume's nodes may have to stand by."""
    if not placement.replicas and not placement.move_target:
        return set()
    return {standby_group(service) for service, _ in services_pinned_to_volume(view, placement.spec.name)}


def find_standby_services(
    view: StoreView, group: str, node_id: str, is_selected: Callable[[Service], bool]
) -> Iterator[Service]:
    """Yield the group's services for which the node stands by, regardless of their placement constraints."""
    has_group_data = node_id in find_standby_nodes(view, group)
    for service in _group_services(view, group):
        placements = find_service_placements(view, service)
        holds_volume = any(node_id in (*_replicating_nodes(each), each.move_target) for each in placements)
        is_candidate = has_group_data or is_selected(service)
        if holds_volume or (is_candidate and _can_run_anywhere(view, service)):
            yield service


def find_standby_nodes(view: StoreView, group: str) -> set[str]:
    """Return the IDs of the nodes that keep the images of the group's stateless services."""
    return {
        node_id
        for service in _group_services(view, group)
        for placement in find_service_placements(view, service)
        for node_id in _replicating_nodes(placement)
    }


def find_service_placements(view: StoreView, service: Service) -> list[VolumePlacement]:
    """Return the volumes that the service follows: its own, and the named ones of its sidecar group."""
    members = (service, *list_other_members(view, service))
    names = {name for member in members for name in mounted_volume_names(view, member)}
    named = (find_volume_placement(view, name) for name in names)
    return [*filter(None, named), *find_slot_placements(view, service.id)]


def lacks_standby_image(node: Node, service_id: str) -> bool:
    return service_id in node.description.standby_errors or service_id in node.description.standby_pulls


def can_get_standby_image(node: Node, service_id: str) -> bool:
    """Return whether the node has reported no reason why it could not pull the service's image for a move."""
    return service_id not in node.description.standby_errors or service_id in node.description.standby_deferred


def is_volume_moving_to(view: StoreView, service: Service, node_id: str) -> bool:
    return any(placement.move_target == node_id for placement in find_service_placements(view, service))


def is_move_target_pulling(view: StoreView, placement: VolumePlacement) -> bool:
    """Return whether the move's target is still pulling the image of a service that mounts the volume."""
    target = view.get(Node, placement.move_target)
    if target is None or not target.description.standby_pulls:
        return False
    users = with_sidecar_members(view, services_pinned_to_volume(view, placement.spec.name))
    return any(service.id in target.description.standby_pulls for service, _ in users)


def find_move_image_error(view: StoreView, placement: VolumePlacement) -> str:
    """Return why the move's target lacks an image that is running with the volume, or ""."""
    target = view.get(Node, placement.move_target)
    if target is None or not target.description.standby_errors:
        return ""
    for service, _ in with_sidecar_members(view, services_pinned_to_volume(view, placement.spec.name)):
        error = target.description.standby_errors.get(service.id)
        if error and _must_keep_running(view, service, placement.primary):
            return error
    return ""


def describe_move_image_wait(view: StoreView, placement: VolumePlacement) -> str:
    if placement.closed:
        return ""
    if error := find_move_image_error(view, placement):
        return f"the move waits until its target can pull the image: {error}"
    return "the move's target is pulling the image" if is_move_target_pulling(view, placement) else ""


def _must_keep_running(view: StoreView, service: Service, node_id: str) -> bool:
    """Return whether the service has a task on the node that a move must not stop without the target's image.

    The target reports only on the current version. In a drain, a deploy whose pull fails must not end the wait for an older one.
    """
    node = view.get(Node, node_id)
    is_drain = node is not None and node.spec.availability == "drain"
    tasks = (task for task in view.find(Task, "service", service.id) if task.node_id == node_id)
    running = (task for task in tasks if task.status.state is TaskState.RUNNING)
    return any(is_drain or not is_replaced_version(service, task.spec_version.index) for task in running)


def _replicating_nodes(placement: VolumePlacement) -> Sequence[str]:
    return (placement.primary, *placement.replicas) if placement.replicas else ()


def _group_services(view: StoreView, group: str) -> Iterator[Service]:
    for service in (*view.find(Service, "stack", group), view.get(Service, group)):
        if service is None or service.pending_delete or standby_group(service) != group:
            continue
        if not is_global(service.spec.mode) and ONE_OFF_LABEL not in service.spec.labels:
            yield service


def _can_run_anywhere(view: StoreView, service: Service) -> bool:
    if is_pinnable(service.spec) and written_local_paths(view, service.spec.task_template):
        return False
    return not pinned_volume_sources(view, service)
