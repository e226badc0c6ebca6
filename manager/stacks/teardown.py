"""Removes a stack. Its services stop immediately or in order, and its other objects are deleted when they are no longer in use."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from typing import Any

from msgspec.structs import replace

from common.compose.names import (
    STACK_LABEL,
    StackContext,
    anonymous_volume_pattern,
    is_external_resource,
)
from common.compose.runtime_policy import runtime_policy
from common.compose.service_names import cluster_service_name
from common.errors import NotFound
from common.ids import random_object_id
from common.model import Node, Service, SlotPin, Volume, VolumeSpec
from common.project_paths import display_path, path_of_volume, project_volume_name
from common.reasons import ErrorCode
from manager.loops.reaper import service_removal_changes
from manager.stacks.former_files import keep_former_files, release_former_files
from manager.stacks.former_mounts import record_former_mounts
from manager.stacks.path_histories import find_path_histories, with_path_histories
from manager.stacks.plan import DeployPlanStep
from manager.stacks.project_paths import describe_deployed_paths
from manager.stacks.removed_services import forget_removed_services
from manager.stacks.revisions import find_stack
from manager.stacks.variable_scope import find_variables_record
from manager.stacks.volumes import stack_volume_names
from manager.state.references import STORED_RESOURCE_TYPES, Reference, ReferenceReason, describe_holder, find_references
from manager.state.stop_order import mark_stopped_in_order
from manager.state.volumes import mounted_volume_names, volumes_for_mount_source
from manager.store.base import Change, DeleteObject, PutObject, StoreView

RemoveServices = Callable[[StoreView, Sequence[Service]], list[Change]]


def remove_immediately(view: StoreView, services: Sequence[Service]) -> list[Change]:
    return [change for service in services for change in service_removal_changes(view, service)]


def remove_in_order(view: StoreView, services: Sequence[Service], timeout: int | None = None) -> list[Change]:
    """Return the changes after which the control loops stop the services, dependents first, and then delete each."""
    stopped = mark_stopped_in_order(view, services, timeout)
    return [PutObject(replace(service, pending_delete=True)) for service in stopped]


def plan_stack_removal(
    view: StoreView,
    name: str,
    *,
    volumes: bool = False,
    keep: Collection[str] = (),
    declared_volumes: Collection[str] = (),
    remove: RemoveServices = remove_immediately,
    ids: Callable[[], str] = random_object_id,
) -> tuple[list[Change], list[DeployPlanStep]]:
    """Return the changes and plan steps that remove a stack. Raises NotFound.

    `volumes` also removes its volumes from all nodes. `keep` lists the compose keys of services that stay, together with the stack's
    record and everything that they need. `declared_volumes` are those of the client's compose file, for services that are
    already removed.
    """
    kept = {cluster_service_name(name, key) for key in keep}
    selected = [service for service in view.find(Service, "stack", name) if service.spec.name not in kept]
    changes = remove(view, selected)
    steps = [DeployPlanStep(kind="service", name=service.spec.name, action="remove") for service in selected]
    # An earlier removal that is still in progress has already decided about the volumes of its services.
    services = [service for service in selected if not service.pending_delete]

    for kind, resource in _removable_resources(view, name, kept):
        changes.append(PutObject(replace(resource, pending_delete=True)))
        steps.append(DeployPlanStep(kind=kind, name=resource.spec.name, action="remove"))

    if volumes:
        leftovers = _leftover_volumes(view, name, declared_volumes)
        for volume in (*_removable_volumes(view, name, services, kept, declared_volumes), *leftovers):
            changes += _request_volume_removal(view, volume, name, ids)
            steps.append(DeployPlanStep(kind="volume", name=volume, action="remove"))
    if kept:
        return [*changes, *forget_removed_services(view, name)], steps

    if volumes:
        changes += _remove_anonymous_volumes_and_pins(view, name, services, ids)
        file_changes = [*release_former_files(view, name)]
    else:
        file_changes = [*keep_former_files(view, name, describe_deployed_paths(view, name))]
    changes += file_changes

    stack = find_stack(view, name)
    if stack is not None:
        changes.append(DeleteObject(stack))
        changes += record_former_mounts(view, name, stack.current_revision.project)
        changes = with_path_histories(view, name, {}, changes)
    elif not (steps or file_changes or (volumes and _has_former_sources(view, name))):
        raise NotFound(f"nothing found in stack: {name}", ("stack", name), code=ErrorCode.NO_SUCH_STACK)
    return changes, steps


def _has_former_sources(view: StoreView, stack: str) -> bool:
    record = find_variables_record(view, stack)
    return bool(record and record.sealed_sources)


def _removable_resources(view: StoreView, stack: str, kept: Collection[str]) -> Iterator[tuple[str, Any]]:
    """Yield (kind, object) for the stack's secrets, configs and networks that no `kept` service uses."""
    for kind in ("secret", "config", "network"):
        for resource in _stack_objects(view, STORED_RESOURCE_TYPES[kind], stack):
            if not any(_is_held_by(reference, kept) for reference in find_references(view, kind, resource.id)):
                yield kind, resource


def _removable_volumes(
    view: StoreView, stack: str, removed: list[Service], kept: Collection[str], declared: Collection[str]
) -> list[str]:
    """Return the stack's volumes that nothing references without the `removed` services."""
    owned = _owned_volumes(view, stack)
    if kept:  # a volume that no service mounts may belong to the project that stays
        mounted = {volume for service in removed for volume in mounted_volume_names(view, service)}
        owned &= {*mounted, *declared}
    return [volume for volume in sorted(owned) if not _remaining_references(view, volume, stack, kept)]


def _leftover_volumes(view: StoreView, stack: str, declared: Collection[str]) -> Iterator[str]:
    """Yield the declared volumes that outlasted the stack, for example because a node created them after the removal request."""
    if find_stack(view, stack) or view.find(Service, "stack", stack):
        return
    for volume in sorted({volume for source in declared for volume in volumes_for_mount_source(view, source)}):
        if path_of_volume(stack, volume) is not None or view.find(Volume, "name", volume):
            continue
        if _is_sole_owner(view, stack, volume) and not _remaining_references(view, volume, stack, ()):
            yield volume


def _is_sole_owner(view: StoreView, stack: str, volume: str) -> bool:
    """Return whether the volume is named after this stack alone, among those with data on its nodes. The nodes check its label."""
    stacks = {name for node in view.find(Node, "volume", volume) for name in node.description.volume_stacks}
    return {name for name in stacks if volume.startswith(f"{name}_")} == {stack}


def _remove_anonymous_volumes_and_pins(
    view: StoreView, stack: str, removed: list[Service], ids: Callable[[], str]
) -> Iterator[Change]:
    if any(runtime_policy(service.spec.labels).retains_data for service in removed):
        yield from _request_volume_removal(view, anonymous_volume_pattern(stack), stack, ids)
    for pin in view.find(SlotPin, "stack", stack):
        if pin.local_paths:
            continue  # host paths are not deleted, so their pins stay
        if pin.has_read_only_data:
            yield PutObject(replace(pin, volume_paths=[], has_ports=False))
        else:
            yield DeleteObject(pin)


def describe_kept_volumes(view: StoreView, name: str) -> Iterator[str]:
    """Explain which of the stack's own volumes `down -v` keeps, and why."""
    if any(service.pending_delete for service in view.find(Service, "stack", name)):
        yield "an earlier removal is in progress: if it keeps volumes, delete them with `shoal volume rm --cluster`"
    for stored, history in sorted(find_path_histories(view, name).items()):
        path = display_path(history.owner)
        volume = project_volume_name(name, stored)
        yield f"keeping the data of {path}: to delete it, run `shoal volume rm --cluster {volume}`"
    for volume in sorted(_owned_volumes(view, name)):
        if references := _remaining_references(view, volume, name, ()):
            purpose = "" if references[0].is_active else f" for a {references[0].reason}"
            yield f"keeping volume {volume}: {describe_holder(view, references[0])} needs it{purpose}"


def _remaining_references(view: StoreView, volume: str, stack: str, kept: Collection[str]) -> list[Reference]:
    """Return the references that outlast the removal. Nodes wait for tasks that are still stopping."""
    return [
        reference
        for reference in find_references(view, "volume", volume)
        if reference.reason is not ReferenceReason.RUNNING
        and (reference.stack != stack or _is_held_by(reference, kept))
    ]


def _is_held_by(reference: Reference, services: Collection[str]) -> bool:
    return isinstance(reference.holder, Service) and reference.holder.spec.name in services


def _request_volume_removal(view: StoreView, volume: str, stack: str, ids: Callable[[], str]) -> list[Change]:
    existing = view.find(Volume, "name", volume)
    return [] if existing else [PutObject(Volume(id=ids(), spec=VolumeSpec(name=volume, labels={STACK_LABEL: stack})))]


def _owned_volumes(view: StoreView, name: str) -> set[str]:
    """Return the volumes that the current revision declares or that a mount labels with the stack's name.

    External volumes are excluded. So are those of project paths, because Docker Compose never deletes a bind mount's directory.
    """
    stack, services = find_stack(view, name), view.find(Service, "stack", name)
    owned, external = stack_volume_names((s.spec for s in services if not s.pending_delete), name), set[str]()
    declared = stack.current_revision.project.get("volumes", {}) if stack else {}
    names = StackContext(name, {"volumes": declared})
    for key, entry in declared.items():
        (external if is_external_resource(entry, "") else owned).update(
            volumes_for_mount_source(view, names.resolve_name("volumes", key, ""))
        )
    volumes = {volume for source in owned - {""} for volume in volumes_for_mount_source(view, source)} - external
    return {volume for volume in volumes if path_of_volume(name, volume) is None}


def _stack_objects(view: StoreView, kind: type[Any], stack: str) -> list[Any]:
    objects = view.all(kind)
    return [o for o in objects if o.spec.labels.get(STACK_LABEL) == stack and not o.pending_delete]
