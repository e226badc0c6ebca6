"""Removes a stack. Its services stop immediately or in order, and its other objects are deleted when they are no longer in use."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from typing import Any

from msgspec.structs import replace

from common.compose.names import (
    STACK_LABEL,
    anonymous_volume_pattern,
)
from common.compose.runtime_policy import runtime_policy
from common.compose.service_names import cluster_service_name
from common.errors import NotFound
from common.ids import random_object_id
from common.model import Service, SlotPin
from common.reasons import ErrorCode
from common.volume_retention import VolumeScope, deletes_attached_volumes
from manager.loops.tasks.reaper import service_removal_changes
from manager.stacks.paths.former_files import keep_former_files, release_former_files
from manager.stacks.paths.former_mounts import record_former_mounts
from manager.stacks.paths.path_histories import with_path_histories
from manager.stacks.paths.project_paths import describe_deployed_paths
from manager.stacks.plans.plan import DeployPlanStep
from manager.stacks.revisions import find_stack
from manager.stacks.services.removed_services import forget_removed_services
from manager.stacks.variables.variable_scope import find_variables_record
from manager.stacks.volumes.volume_removal import (
    find_deployed_volumes,
    find_leftover_volumes,
    is_held_by,
    request_anonymous_volume_removal,
    request_volume_removal,
    select_deleted_volumes,
)
from manager.state.references import STORED_RESOURCE_TYPES, find_references
from manager.state.services.stop_order import mark_stopped_in_order
from manager.state.volumes.removed_services import find_removed_services
from manager.state.volumes.volumes import mounted_volume_names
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
    forget: Collection[str] | None = None,
    declared_volumes: Collection[str] = (),
    scope: VolumeScope | None = None,
    remove: RemoveServices = remove_immediately,
    ids: Callable[[], str] = random_object_id,
) -> tuple[list[Change], list[DeployPlanStep]]:
    """Return the changes and plan steps that remove a stack. Raises NotFound.

    `volumes` also removes its volumes within `scope`. `keep` lists the compose keys of services that stay, together with the stack's
    record and everything that they need. `declared_volumes` are those of the client's compose file, for services that are
    already removed. `forget` names the removed services that will not return to their anonymous volumes, by default all.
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
        candidates = _find_candidate_volumes(view, name, services, kept, declared_volumes, scope)
        for volume in select_deleted_volumes(view, name, candidates, kept, scope):
            changes += request_volume_removal(view, volume, name, ids)
            steps.append(DeployPlanStep(kind="volume", name=volume, action="remove"))
        changes += _remove_anonymous_volumes(view, name, services, kept, scope, ids)
    if kept:
        return [*changes, *forget_removed_services(view, name, forget)], steps

    if volumes:
        changes += _release_pins(view, name, scope)
        file_changes = [*release_former_files(view, name)]
    else:
        file_changes = [*keep_former_files(view, name, describe_deployed_paths(view, name))]
    changes += file_changes

    forgets_service = any(forget is None or service in forget for service in find_removed_services(view, name))
    stack = find_stack(view, name)
    if stack is not None:
        changes.append(DeleteObject(stack))
        changes += record_former_mounts(view, name, stack.current_revision.project)
        changes = with_path_histories(view, name, {}, changes)
    elif not (steps or file_changes or forgets_service or (volumes and _has_former_sources(view, name))):
        raise NotFound(f"nothing found in stack: {name}", ("stack", name), code=ErrorCode.NO_SUCH_STACK)
    return changes, steps


def _has_former_sources(view: StoreView, stack: str) -> bool:
    record = find_variables_record(view, stack)
    return bool(record and record.sealed_sources)


def _removable_resources(view: StoreView, stack: str, kept: Collection[str]) -> Iterator[tuple[str, Any]]:
    """Yield (kind, object) for the stack's secrets, configs and networks that no `kept` service uses."""
    for kind in ("secret", "config", "network"):
        for resource in _stack_objects(view, STORED_RESOURCE_TYPES[kind], stack):
            if not any(is_held_by(reference, kept) for reference in find_references(view, kind, resource.id)):
                yield kind, resource


def _find_candidate_volumes(
    view: StoreView,
    stack: str,
    removed: list[Service],
    kept: Collection[str],
    declared: Collection[str],
    scope: VolumeScope | None,
) -> set[str]:
    volumes = find_deployed_volumes(view, stack)
    if kept:  # a volume that no service mounts may belong to the project that stays
        mounted = {volume for service in removed for volume in mounted_volume_names(view, service)}
        volumes &= {*mounted, *declared}

    if scope is not None:
        volumes |= find_leftover_volumes(view, stack, scope.volumes)
    elif not find_stack(view, stack) and not view.find(Service, "stack", stack):
        volumes |= find_leftover_volumes(view, stack, declared)
    return volumes


def _remove_anonymous_volumes(
    view: StoreView,
    stack: str,
    removed: list[Service],
    kept: Collection[str],
    scope: VolumeScope | None,
    ids: Callable[[], str],
) -> Iterator[Change]:
    retaining = [service for service in removed if runtime_policy(service.spec.labels).retains_data]
    if scope is not None:
        yield from request_anonymous_volume_removal(view, stack, retaining, kept, scope, ids)
    elif retaining and not kept:
        yield from request_volume_removal(view, anonymous_volume_pattern(stack), stack, ids)


def _release_pins(view: StoreView, stack: str, scope: VolumeScope | None) -> Iterator[Change]:
    for pin in view.find(SlotPin, "stack", stack):
        if pin.local_paths or (pin.volume_paths and not deletes_attached_volumes(pin.service_name, scope)):
            continue  # its data stays
        if pin.has_read_only_data:
            yield PutObject(replace(pin, volume_paths=[], has_ports=False))
        else:
            yield DeleteObject(pin)


def _stack_objects(view: StoreView, kind: type[Any], stack: str) -> list[Any]:
    objects = view.all(kind)
    return [o for o in objects if o.spec.labels.get(STACK_LABEL) == stack and not o.pending_delete]
