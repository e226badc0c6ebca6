"""Removes a stack. Its services stop immediately, and its other objects are deleted when they are no longer in use."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

from msgspec.structs import replace

from common.compose.names import (
    COMPOSE_MODE_LABEL,
    STACK_LABEL,
    StackContext,
    anonymous_volume_pattern,
    is_external_resource,
)
from common.errors import NotFound
from common.ids import random_object_id
from common.model import Config, Network, Secret, Service, Stack, Volume, VolumeSpec
from common.model.kinds import kind_noun
from manager.loops.reaper import service_removal_changes
from manager.stacks.plan import DeployPlanStep
from manager.stacks.revisions import find_stack
from manager.stacks.volumes import stack_volume_names
from manager.state.references import ReferenceReason, find_references
from manager.state.volumes import volumes_for_mount_source
from manager.store.base import Change, DeleteObject, PutObject, StoreView


def plan_stack_removal(
    view: StoreView, name: str, *, volumes: bool = False, ids: Callable[[], str] = random_object_id
) -> tuple[list[Change], list[DeployPlanStep]]:
    """Return the changes and plan steps that remove a stack. `volumes` also removes its volumes from all nodes. Raises NotFound."""
    services = [service for service in view.find(Service, "stack", name) if not service.pending_delete]
    changes = [change for service in services for change in service_removal_changes(view, service)]
    steps = [DeployPlanStep(kind="service", name=service.spec.name, action="remove") for service in services]
    for kind in (Secret, Config, Network):
        for object in _stack_objects(view, kind, name):
            changes.append(PutObject(replace(object, pending_delete=True)))
            steps.append(DeployPlanStep(kind=kind_noun(kind), name=object.spec.name, action="remove"))
    stack = find_stack(view, name)
    for volume in sorted(_removable_volumes(view, stack, services, name)) if volumes else ():
        changes += _request_volume_removal(view, volume, name, ids)
        steps.append(DeployPlanStep(kind="volume", name=volume, action="remove"))
    if volumes and any(COMPOSE_MODE_LABEL in service.spec.labels for service in services):
        changes += _request_volume_removal(view, anonymous_volume_pattern(name), name, ids)
    if not steps and stack is None:
        raise NotFound(f"nothing found in stack: {name}", ("stack", name))
    return [*changes, DeleteObject(stack)] if stack else changes, steps


def _request_volume_removal(view: StoreView, volume: str, stack: str, ids: Callable[[], str]) -> list[Change]:
    existing = view.find(Volume, "name", volume)
    return [] if existing else [PutObject(Volume(id=ids(), spec=VolumeSpec(name=volume, labels={STACK_LABEL: stack})))]


def _removable_volumes(view: StoreView, stack: Stack | None, services: Iterable[Service], name: str) -> set[str]:
    """Return the stack's own volumes: those declared in its current revision or labeled with its name in a mount.

    A volume is kept if the current revision marks it as external, or if a service outside the stack references it.
    """
    owned, external = stack_volume_names((service.spec for service in services), name), set[str]()
    declared = stack.current_revision.project.get("volumes", {}) if stack else {}
    names = StackContext(name, {"volumes": declared})
    for key, entry in declared.items():
        (external if is_external_resource(entry, "") else owned).update(
            volumes_for_mount_source(view, names.resolve_name("volumes", key, ""))
        )
    return {
        volume
        for source in owned - {""}
        for volume in volumes_for_mount_source(view, source) - external
        if all(r.stack == name or r.reason is ReferenceReason.RUNNING for r in find_references(view, "volume", volume))
    }


def _stack_objects(view: StoreView, kind: type[Any], stack: str) -> list[Any]:
    objects = view.all(kind)
    return [o for o in objects if o.spec.labels.get(STACK_LABEL) == stack and not o.pending_delete]
