"""Finds the image that last wrote a service's data. Volume placements and pins record it, so that it outlives `shoal down`."""

from __future__ import annotations

from collections.abc import Iterator

from common.model import Node, Service, ServiceSpec
from common.one_off import ONE_OFF_LABEL
from common.specs.bind_mounts import writable_host_paths
from common.specs.project_mounts import is_unpinned_project_file
from common.text.image_reference import parse_reference
from manager.state.kept_images import find_image_to_record
from manager.state.volumes.slot_pins import find_path_pins
from manager.state.volumes.volumes import find_volume_placement, services_pinned_to_volume, volumes_for_mount_source
from manager.store.base import StoreView


def has_service_data(view: StoreView, spec: ServiceSpec) -> bool:
    """Return whether the service writes to a volume or a host path. Only the nodes know the volumes that its image declares."""
    if _written_volumes(spec) or writable_host_paths(spec.task_template):
        return True
    return bool(view.size(Node, "anonymous_volume", spec.name))


def may_have_stored_data(view: StoreView, spec: ServiceSpec) -> bool:
    """Return whether a volume that the service writes to exists. The managers cannot tell whether a host path is empty."""
    if writable_host_paths(spec.task_template):
        return True
    names = (name for source in _written_volumes(spec) for name in volumes_for_mount_source(view, source))
    return any(find_volume_placement(view, name) or view.size(Node, "volume", name) for name in names)


def find_writer_images(view: StoreView, volume: str) -> list[str]:
    """Return the pinned images that write to the volume."""
    writers = (service for service, mount in services_pinned_to_volume(view, volume) if not mount.read_only)
    lasting = (service for service in writers if ONE_OFF_LABEL not in service.spec.labels)
    return sorted({find_image_to_record(service.spec.task_template) for service in lasting} - {""})


def find_previous_images(view: StoreView, spec: ServiceSpec, existing: Service | None) -> Iterator[str]:
    """Yield the image of the service or, if it does not exist, those that are recorded for its data."""
    if existing is not None and existing.spec.task_template.container_spec:
        yield existing.spec.task_template.container_spec.image
        return

    for source in _written_volumes(spec):
        yield from list_placement_images(view, source)
    for pin in find_path_pins(view, writable_host_paths(spec.task_template).values()):
        if pin.writer_image:
            yield pin.writer_image


def list_placement_images(view: StoreView, source: str) -> Iterator[str]:
    for name in sorted(volumes_for_mount_source(view, source)):
        placement = find_volume_placement(view, name)
        if placement and not placement.pending_removal:
            yield from placement.writer_images


def merge_writer_images(recorded: list[str], current: list[str]) -> list[str]:
    """Return the latest image of each repository. Services are removed one by one, so the others' images must stay."""
    by_repository = {parse_reference(image).name: image for image in (*recorded, *current)}
    return sorted({*by_repository.values(), *current})


def _written_volumes(spec: ServiceSpec) -> list[str]:
    container = spec.task_template.container_spec
    volumes = (mount for mount in (container.mounts if container else ()) if mount.type == "volume")
    return [mount.source for mount in volumes if not mount.read_only and not is_unpinned_project_file(mount)]
