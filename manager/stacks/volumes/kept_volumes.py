"""Names the data that `down -v` and `rm -v` leave, and the commands that delete it."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator

from common.compose.names import STACK_LABEL
from common.model import Node, Service, Task, Volume
from common.model.slot_pin import AnonymousVolume
from common.project_paths import display_path, project_volume_name
from common.volume_inheritance import can_inherit
from common.volume_retention import VolumeScope, deletes_attached_volumes, describe_kept_named_volumes
from manager.stacks.paths.path_histories import find_path_histories
from manager.stacks.volumes.volume_removal import (
    describe_named_volumes,
    find_attached_slots,
    find_deployed_volumes,
    find_remaining_references,
    is_named_after_stack,
)
from manager.state.lookup import node_name, summarize_names
from manager.state.references import describe_holder
from manager.state.volumes.volumes import find_volume_placement, mounted_volume_names
from manager.store.base import StoreView


def describe_kept_stack_volumes(
    view: StoreView, stack: str, deleted: Collection[str], kept_services: Collection[str], scope: VolumeScope | None
) -> Iterator[str]:
    if any(service.pending_delete for service in view.find(Service, "stack", stack)):
        yield "an earlier removal is in progress: if it keeps volumes, delete them with `shoal volume rm --cluster`"
    for stored, history in sorted(find_path_histories(view, stack).items()):
        path = display_path(history.owner)
        volume = project_volume_name(stack, stored)
        yield f"keeping the data of {path}: to delete it, run `shoal volume rm --cluster {volume}`"

    names = find_deployed_volumes(view, stack)
    if scope is not None:
        names |= {*scope.volumes, *_find_former_volumes(view, stack)}
    yield from _describe_named_volumes(view, stack, names.difference(deleted), kept_services)


def describe_kept_service_volumes(
    view: StoreView, stack: str, removed: Collection[str], deleted: Collection[str]
) -> Iterator[str]:
    services = {service.spec.name: service for service in view.find(Service, "stack", stack)}
    mounted = {volume for name in removed for volume in mounted_volume_names(view, services[name])}
    return _describe_named_volumes(view, stack, mounted.difference(deleted), services.keys() - removed)


def _find_former_volumes(view: StoreView, stack: str) -> Iterator[str]:
    for name in view.sizes(Node, "volume"):
        if name.startswith(f"{stack}_") and is_named_after_stack(view, stack, name):
            yield name


def _describe_named_volumes(
    view: StoreView, stack: str, names: Iterable[str], kept_services: Collection[str]
) -> Iterator[str]:
    unused = []
    for volume in describe_named_volumes(view, stack, names):
        name = volume.name
        if volume.is_external or volume.is_project_path or view.find(Volume, "name", name):
            continue
        if references := find_remaining_references(view, name, stack, kept_services):
            purpose = "" if references[0].is_active else f" for a {references[0].reason}"
            yield f"keeping volume {name}: {describe_holder(view, references[0])} needs it{purpose}"
        elif view.size(Node, "volume", name) or find_volume_placement(view, name):
            unused.append(name)
    if unused:
        yield describe_kept_named_volumes(unused)


def describe_kept_anonymous_volumes(
    view: StoreView, stack: str, named: Collection[str] | None, scope: VolumeScope
) -> Iterator[str]:
    """Name the anonymous volumes with data that stay, of the `named` services or of the whole stack."""
    services = view.find(Service, "stack", stack)
    deleted = {
        service.spec.name: (service, _find_attached_mounts(view, service))
        for service in services
        if deletes_attached_volumes(service.spec.name, scope)
    }

    mounts = set()
    nodes = set()
    for node, volume in _find_reported_volumes(view, stack):
        if named is not None and volume.service_name not in named:
            continue
        if volume.service_name in deleted and _is_deleted(node, volume, *deleted[volume.service_name]):
            continue
        mounts.add(f"{volume.service_name}:{volume.path}")
        nodes.add(node_name(node))

    if mounts:
        filters = f"--filter label=com.docker.volume.anonymous --filter label={STACK_LABEL}={stack}"
        yield (
            f"keeping anonymous volumes ({summarize_names(sorted(mounts))}): to delete the unused ones, "
            f"run `shoal volume prune -a {filters}` on {summarize_names(sorted(nodes))}"
        )


def _find_reported_volumes(view: StoreView, stack: str) -> Iterator[tuple[Node, AnonymousVolume]]:
    for node in view.all(Node):
        stacks = node.description.volume_stacks
        if stack not in stacks:
            continue
        other_prefixes = tuple(f"{other}_" for other in stacks if other.startswith(f"{stack}_"))
        for volume in node.description.anonymous_volumes or ():
            name = volume.service_name
            if volume.has_data and name.startswith(f"{stack}_") and not name.startswith(other_prefixes):
                yield node, volume


def _find_attached_mounts(view: StoreView, service: Service) -> set[tuple[str, int, str]]:
    """Return the node ID, slot and path of each anonymous volume that the service's latest tasks mount."""
    container = service.spec.task_template.container_spec
    named_paths = {mount.target for mount in container.mounts if mount.source} if container else set()
    slots = find_attached_slots(view, service)
    paths = {}
    for task in sorted(view.find(Task, "service", service.id), key=lambda task: task.created_at):
        if str(task.slot) in slots and task.status.volume_paths is not None:
            paths[task.slot] = set(task.status.volume_paths) - named_paths
    return {(slots[str(slot)], slot, path) for slot in paths for path in paths[slot]}


def _is_deleted(node: Node, volume: AnonymousVolume, service: Service, mounts: set[tuple[str, int, str]]) -> bool:
    is_mounted = (node.id, volume.slot, volume.path) in mounts
    return is_mounted and can_inherit(service, volume.service_id, volume.spec_version)
