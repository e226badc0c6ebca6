"""Taking a stack down: its services end now, and what they used as soon as nothing uses it any more."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

from msgspec.structs import replace

from common.compose.names import AS_PROJECT, NAMESPACE, Names, is_external, unnamed_volumes
from common.errors import NotFound
from common.ids import object_id
from common.model import Config, Network, Secret, Service, Stack, Volume, VolumeSpec
from manager.loops.reaper import removal
from manager.stacks.plan import Step
from manager.stacks.revisions import find_stack
from manager.stacks.volumes import own_volumes
from manager.state.homes import known_by
from manager.state.volume_references import find_referencing_services
from manager.store.base import Change, Delete, Put, View


def remove(
    view: View, name: str, *, volumes: bool = False, ids: Callable[[], str] = object_id
) -> tuple[list[Change], list[Step]]:
    """`volumes`: those that the stack's current file declares, too, on all nodes. Raises NotFound."""
    services = [service for service in view.find(Service, "stack", name) if not service.pending_delete]
    changes = [change for service in services for change in removal(view, service)]
    gone = [Step(kind="service", name=service.spec.name, action="remove") for service in services]
    for kind in (Secret, Config, Network):
        for object in _members(view, kind, name):
            changes.append(Put(replace(object, pending_delete=True)))
            gone.append(Step(kind=kind.__name__.lower(), name=object.spec.name, action="remove"))
    stack = find_stack(view, name)
    for volume in sorted(_volumes(view, stack, services, name)) if volumes else ():
        changes += _wish(view, volume, name, ids)
        gone.append(Step(kind="volume", name=volume, action="remove"))
    if volumes and any(AS_PROJECT in service.spec.labels for service in services):
        changes += _wish(view, unnamed_volumes(name), name, ids)
    if not gone and stack is None:
        raise NotFound(f"nothing found in stack: {name}", ("stack", name))
    return [*changes, Delete(stack)] if stack else changes, gone


def _wish(view: View, volume: str, stack: str, ids: Callable[[], str]) -> list[Change]:
    """That it goes from all nodes."""
    known = view.find(Volume, "name", volume.lower())
    return [] if known else [Put(Volume(id=ids(), spec=VolumeSpec(name=volume, labels={NAMESPACE: stack})))]


def _volumes(view: View, stack: Stack | None, services: Iterable[Service], name: str) -> set[str]:
    """Return the volumes that the current revision declares or that the services' mounts label as the stack's own.

    A volume is kept if the current revision marks it as external, or if a service outside the stack references it.
    """
    owned, external = own_volumes((service.spec for service in services), name), set[str]()
    declared = stack.present.project.get("volumes", {}) if stack else {}
    names = Names(name, {"volumes": declared})
    for key, entry in declared.items():
        (external if is_external(entry, "") else owned).update(known_by(view, names.of("volumes", key, "")))
    return {
        volume
        for source in owned - {""}
        for volume in known_by(view, source) - external
        if all(service.spec.labels.get(NAMESPACE) == name for service in find_referencing_services(view, volume))
    }


def _members(view: View, kind: type[Any], stack: str) -> list[Any]:
    found = view.all(kind)
    return [o for o in found if o.spec.labels.get(NAMESPACE) == stack and not o.pending_delete]
