"""Names the anonymous volumes whose data a deploy detaches from their service, and how to get that data back."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from enum import Enum
from typing import NamedTuple

from msgspec.structs import replace

from common.compose.service_names import compose_service_key
from common.model import ContainerSpec, Node, Service, SlotPin, Task
from common.model.slot_pin import AnonymousVolume
from common.volume_inheritance import can_inherit
from manager.stacks.plans.plan import format_service_note
from manager.stacks.services.renames import stack_services_by_id
from manager.state.lookup import node_name
from manager.state.services.update_order import starts_replacement_first
from manager.state.tasks.slots import has_job_mode, should_task_run
from manager.state.tasks.specs import is_replaced_version
from manager.state.volumes.slot_pins import (
    current_volumes,
    find_mount,
    find_stored_pin,
    has_task_started,
    with_declaring_image,
)
from manager.state.volumes.volumes import is_path_included
from manager.store.base import Change, PutObject, StoreView

MAX_NOTES_PER_SERVICE = 10


class Cause(Enum):
    REMOVED = "because the service is removed"
    RENEWED = "because -V renews it"
    REPLACED = "because another mount replaces it, and nothing is copied"
    UNDECLARED = "because neither the file nor the image declares that volume anymore"
    UNKNOWN_IMAGE = "unless the image declares that VOLUME"
    START_FIRST = "because start-first gives the new task an empty volume"
    NEW_START_FIRST = "because start-first gives each new task an empty volume"


class AttachedVolume(NamedTuple):
    """Holds a volume of the last task that started in a slot."""

    name: str
    report: AnonymousVolume
    node: Node
    task: Task


class Detachment(NamedTuple):
    key: str  # of the service in the compose file
    volume: AttachedVolume
    cause: Cause


def find_detachments(
    view: StoreView, planned: StoreView, stack: str, image_volumes: Mapping[str, Sequence[str]], *, is_rollback: bool
) -> Iterator[Detachment]:
    """Yield the volumes that the deploy detaches, including empty ones. `image_volumes` omits the images that are unknown."""
    remaining = stack_services_by_id(planned, stack)
    for old in stack_services_by_id(view, stack).values():
        new = remaining.get(old.id)
        if new is not None and new.spec_version == old.spec_version and new.spec == old.spec:
            continue

        key = compose_service_key(old.spec.name, old.spec.labels)
        for volume in _find_attached_volumes(view, old):
            if new is None:
                yield Detachment(key, volume, Cause.REMOVED)
                continue

            cause = _find_cause(planned, old, new, volume, image_volumes.get(key), is_rollback=is_rollback)
            if cause in (None, Cause.START_FIRST) and _switches_to_start_first(view, planned, old, new, volume.task):
                cause = Cause.NEW_START_FIRST
            if cause:
                yield Detachment(key, volume, cause)


def find_undeclared_data(view: StoreView, service: Service, image_paths: Sequence[str]) -> Iterator[AttachedVolume]:
    """Yield the volumes with data that the service would lose if only its image changed, to one with these VOLUME paths."""
    declared = {path.rstrip("/") for path in image_paths}
    for volume in _find_attached_volumes(view, service):
        path = volume.report.path
        if volume.report.has_data and path not in declared and find_mount(_container(service), path) is None:
            yield volume


def record_returning_volumes(
    planned: StoreView, stack: str, image_volumes: Mapping[str, Sequence[str]]
) -> Iterator[Change]:
    """Record the new images that declare a detached volume again, so that its slot returns to it before a task starts."""
    for service in stack_services_by_id(planned, stack).values():
        key = compose_service_key(service.spec.name, service.spec.labels)
        declared = {path.rstrip("/") for path in image_volumes.get(key, ())}
        for pin in planned.find(SlotPin, "service", service.spec.name):
            locations = dict(pin.volume_locations)
            for path in declared.intersection(locations).difference(pin.volume_paths):
                locations[path] = with_declaring_image(locations[path], _container(service).image)
            if locations != pin.volume_locations:
                yield PutObject(replace(pin, volume_locations=locations))


def has_empty_volumes(detachments: Iterable[Detachment]) -> bool:
    return any(not detachment.volume.report.has_data for detachment in detachments)


def describe_detached_data(detachments: Iterable[Detachment]) -> Iterator[str]:
    by_service: dict[str, list[Detachment]] = {}
    for detachment in detachments:
        if detachment.volume.report.has_data:
            by_service.setdefault(detachment.key, []).append(detachment)

    for key, listed in by_service.items():
        for detachment in listed[:MAX_NOTES_PER_SERVICE]:
            yield format_service_note(key, _describe(detachment.volume, detachment.cause))
        if omitted := listed[MAX_NOTES_PER_SERVICE:]:
            yield format_service_note(key, f"this deploy detaches {len(omitted)} more of its anonymous volumes")


def _describe(volume: AttachedVolume, cause: Cause) -> str:
    export = f"run `shoal run --rm -v {volume.name}:/data busybox tar -cC /data . >data.tar` on that node"
    actor = "an update or rollback" if cause is Cause.NEW_START_FIRST else "this deploy"
    if cause is Cause.RENEWED:
        advice = f"To get it back, {export}"
    elif cause in (Cause.START_FIRST, Cause.NEW_START_FIRST):
        advice = f"Use stop-first to keep such data. To get it back before later updates delete it, {export}"
    else:
        advice = "To get it back, revert this change or roll it back, before any `down` or `up -V`"
    return (
        f"{actor} detaches the data in {volume.report.path}, {cause.value}. "
        f"The data stays in volume {volume.name} on node {node_name(volume.node)}. {advice}"
    )


def _find_attached_volumes(view: StoreView, service: Service) -> Iterator[AttachedVolume]:
    started = filter(has_task_started, view.find(Task, "service", service.id))
    ordered = sorted(started, key=lambda task: (should_task_run(task), task.created_at))
    latest = {task.slot or task.node_id: task for task in ordered}
    tasks = {(task.node_id, task.slot): task for task in latest.values()}

    node_ids = sorted({node_id for node_id, _ in tasks})
    for node in filter(None, (view.get(Node, id) for id in node_ids)):
        for name, report in current_volumes(service, node).items():
            task = tasks.get((node.id, report.slot))
            if task and (task.status.volume_paths is None or report.path in task.status.volume_paths):
                yield AttachedVolume(name, report, node, task)


def _find_cause(
    planned: StoreView,
    old: Service,
    new: Service,
    volume: AttachedVolume,
    image_paths: Sequence[str] | None,
    *,
    is_rollback: bool,
) -> Cause | None:
    """Return why the slot's next task does not mount the volume, or None if it does."""
    report = volume.report
    if new.spec_version == old.spec_version:
        return None
    if not can_inherit(new, report.service_id, report.spec_version):
        return Cause.RENEWED
    if not is_replaced_version(new, volume.task.spec_version.index):
        return None

    mount = find_mount(_container(new), report.path)
    is_mounted_over = mount is not None and not mount.anonymous
    if is_mounted_over or is_path_included(planned, _container(new), report.path, report.slot):
        return Cause.REPLACED
    if mount is None and image_paths is not None and report.path not in (path.rstrip("/") for path in image_paths):
        return Cause.UNDECLARED
    if should_task_run(volume.task) and not has_job_mode(new) and starts_replacement_first(planned, new, volume.task):
        return Cause.START_FIRST
    if mount is not None or image_paths is not None or _has_image_declared(planned, new, report):
        return None

    # A plan cannot inspect an image that is not built yet, but its deploy can. A rollback inspects no images.
    restores_image = is_rollback and _container(new).image != _container(old).image
    drops_mount = find_mount(_container(old), report.path) is not None
    return Cause.UNKNOWN_IMAGE if restores_image or drops_mount else None


def _switches_to_start_first(view: StoreView, planned: StoreView, old: Service, new: Service, task: Task) -> bool:
    """A switch counts even if the deploy replaces no task, because no later update, rollback or drain stops for a deployed order."""
    if has_job_mode(new) or starts_replacement_first(view, old, task):
        return False
    if starts_replacement_first(planned, new, task):
        return True

    had_overlapping_rollbacks = starts_replacement_first(view, old, task, rollback=True)
    return not had_overlapping_rollbacks and starts_replacement_first(planned, new, task, rollback=True)


def _has_image_declared(view: StoreView, service: Service, volume: AnonymousVolume) -> bool:
    """Return whether an earlier task of the service's image had the volume without a mount."""
    pin = find_stored_pin(view, service.spec.name, volume.slot)
    location = pin.volume_locations.get(volume.path) if pin else None
    return location is not None and _container(service).image in location.images


def _container(service: Service) -> ContainerSpec:
    return service.spec.task_template.container_spec or ContainerSpec()
