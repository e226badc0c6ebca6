"""Gathers the facts about a stack's volumes for `down -v` and `rm -v`, and requests what common/volume_retention.py decides."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping

from common.compose.names import STACK_LABEL, StackContext, is_external_resource
from common.model import ContainerSpec, Node, Service, Task, TaskSpec, TaskState, Volume, VolumeSpec
from common.project_paths import path_of_volume
from common.specs.anonymous_volumes import attached_volume_pattern, format_slot_labels, service_anonymous_volume_pattern
from common.specs.volume_names import matches_mount_source
from common.volume_retention import NamedVolume, VolumeScope, deletes_attached_volumes, deletes_named_volume
from manager.stacks.plans.volumes import stack_volume_names
from manager.stacks.revisions import find_stack
from manager.stacks.volumes.volumes_from import list_volume_owners
from manager.state.previews.previews import find_group_of_stack
from manager.state.references import Reference, ReferenceReason, find_references, referencing_services
from manager.state.tasks.finished import has_exited
from manager.state.tasks.slots import EXITED_STATES
from manager.state.tasks.specs import task_spec
from manager.state.volumes.volumes import find_volume_placement, has_replica, volumes_for_mount_source
from manager.store.base import Change, PutObject, StoreView


def select_deleted_volumes(
    view: StoreView, stack: str, candidates: Iterable[str], kept: Collection[str], scope: VolumeScope | None
) -> list[str]:
    """Return the named volumes to delete, if only the `kept` services of the stack stay."""
    if find_group_of_stack(view, stack):  # its file can declare another stack's volume without mounting it
        candidates = [name for name in candidates if name.startswith(f"{stack}_")]
    volumes = describe_named_volumes(view, stack, candidates, {*kept, *_list_shared_owners(view, stack, kept)})
    deleted = (volume for volume in volumes if deletes_named_volume(volume, scope))
    return [volume.name for volume in deleted if not _may_have_foreign_replicas(view, stack, volume)]


def _list_shared_owners(view: StoreView, stack: str, kept: Collection[str]) -> set[str]:
    """Return the services whose volumes a `kept` one has through `volumes_from`. A request would delete those once it released them."""
    services = view.find(Service, "stack", stack)
    staying = (service for service in services if service.spec.name in kept and not service.pending_delete)
    return {owner for service in staying for owner in list_volume_owners(service.spec)}


def _may_have_foreign_replicas(view: StoreView, stack: str, volume: NamedVolume) -> bool:
    """Return whether an unused volume has replicas, and a name that fits another stack, as `shop_test_data` fits `shop`.

    The nodes check a volume's label before they delete it, but a request drops its replicas regardless.
    """
    placement = find_volume_placement(view, volume.name)
    if volume.services or placement is None:
        return False
    is_replicated = bool(placement.replicas) or has_replica(view, placement)
    return is_replicated and bool(_find_possible_owners(view, volume.name) - {stack})


def describe_named_volumes(
    view: StoreView, stack: str, names: Iterable[str], kept: Collection[str] = ()
) -> Iterator[NamedVolume]:
    external = _declared_volumes(view, stack, external=True)
    for name in sorted(names):
        users = referencing_services(find_references(view, "volume", name), ReferenceReason.SPEC)
        yield NamedVolume(
            name,
            services=[service.spec.name for service in users],
            exited_services=[service.spec.name for service in users if has_exited(view, service)],
            writers=[service.spec.name for service in users if _can_write(service, name)],
            is_external=name in external,
            is_project_path=path_of_volume(stack, name) is not None,
            is_needed=bool(find_remaining_references(view, name, stack, kept)),
        )


def _can_write(service: Service, volume: str) -> bool:
    container = service.spec.task_template.container_spec or ContainerSpec()
    writable = (mount for mount in container.mounts if mount.type == "volume" and not mount.read_only)
    return any(matches_mount_source(mount.source, volume) for mount in writable)


def find_deployed_volumes(view: StoreView, stack: str) -> set[str]:
    """Return the volumes that the current revision declares or that a mount labels with the stack's name."""
    specs = (service.spec for service in view.find(Service, "stack", stack) if not service.pending_delete)
    return _resolve_sources(view, stack_volume_names(specs, stack)) | _declared_volumes(view, stack, external=False)


def find_leftover_volumes(view: StoreView, stack: str, declared: Collection[str]) -> set[str]:
    """Return the declared volumes that exist under the stack's name, even if its current revision lacks them or it was removed."""
    names = _resolve_sources(view, declared)
    return {name for name in names if is_named_after_stack(view, stack, name) and not view.find(Volume, "name", name)}


def is_named_after_stack(view: StoreView, stack: str, volume: str) -> bool:
    """Return whether this stack has the longest matching name, among those with data on the volume's nodes."""
    return max(_find_possible_owners(view, volume), key=len, default="") == stack


def _find_possible_owners(view: StoreView, volume: str) -> set[str]:
    stacks = {name for node in view.find(Node, "volume", volume) for name in node.description.volume_stacks}
    return {name for name in stacks if volume.startswith(f"{name}_")}


def find_remaining_references(view: StoreView, volume: str, stack: str, kept: Collection[str]) -> list[Reference]:
    """Return the references that outlast the removal. Nodes wait for tasks that are still stopping."""
    return [
        reference
        for reference in find_references(view, "volume", volume)
        if reference.reason is not ReferenceReason.RUNNING and (reference.stack != stack or is_held_by(reference, kept))
    ]


def is_held_by(reference: Reference, services: Collection[str]) -> bool:
    return isinstance(reference.holder, Service) and reference.holder.spec.name in services


def request_volume_removal(
    view: StoreView, name: str, stack: str, ids: Callable[[], str], slots: Mapping[str, str] = {}
) -> list[Change]:
    if view.find(Volume, "name", name):
        return []
    labels = {STACK_LABEL: stack, **format_slot_labels(slots)}
    return [PutObject(Volume(id=ids(), spec=VolumeSpec(name=name, labels=labels)))]


def request_anonymous_volume_removal(
    view: StoreView,
    stack: str,
    services: Iterable[Service],
    kept: Collection[str],
    scope: VolumeScope | None,
    ids: Callable[[], str],
) -> Iterator[Change]:
    shared = _list_shared_owners(view, stack, kept)
    for service in services:
        name = service.spec.name
        if name in shared:
            continue
        if scope is None:
            yield from request_volume_removal(view, service_anonymous_volume_pattern(name), stack, ids)
        elif deletes_attached_volumes(name, scope) and (slots := find_attached_slots(view, service)):
            yield from request_volume_removal(view, attached_volume_pattern(name, service.id), stack, ids, slots)


def find_attached_slots(view: StoreView, service: Service) -> dict[str, str]:
    """Return the ID of each slot's latest node. What a slot has left on other nodes is detached.

    Omit the slots that have yet to run the service's image and mounts, which may detach their volumes.
    """
    desired = _volume_settings(service.spec.task_template)
    assigned: dict[str, str] = {}
    updated: dict[str, str] = {}
    outdated: set[str] = set()
    for task in sorted(view.find(Task, "service", service.id), key=lambda task: task.created_at):
        if task.desired_state is TaskState.REMOVE:
            continue
        slot = str(task.slot or task.node_id)
        if _volume_settings(task_spec(view, task)) != desired:
            outdated.add(slot)
        elif task.status.container_status or task.status.state in (TaskState.RUNNING, *EXITED_STATES):
            updated[slot] = task.node_id
        elif task.node_id:
            assigned[slot] = task.node_id
    return {slot: node_id for slot, node_id in assigned.items() if slot not in outdated} | updated


def _volume_settings(template: TaskSpec | None) -> object:
    container = template.container_spec if template else None
    return container and (container.image, [(mount.type, mount.source, mount.target) for mount in container.mounts])


def _declared_volumes(view: StoreView, stack: str, *, external: bool) -> set[str]:
    record = find_stack(view, stack)
    declared = record.current_revision.project.get("volumes", {}) if record else {}
    context = StackContext(stack, {"volumes": declared})
    keys = (key for key, entry in declared.items() if is_external_resource(entry, "") == external)
    return _resolve_sources(view, (context.resolve_name("volumes", key, "") for key in keys))


def _resolve_sources(view: StoreView, sources: Iterable[str]) -> set[str]:
    return {volume for source in sources if source for volume in volumes_for_mount_source(view, source)}
