"""Tracks the generation of files that each project volume of a stack holds (`Stack.files`). Only deploys and rollbacks change it.

A service's mount names the image that the service was deployed with. Nodes deliver that image only while it is the stack's generation, so
a task of an older or failed version never brings its files back.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from common.compose.names import STACK_LABEL
from common.model import Revision, Service, ServiceSpec, Stack, TaskSpec
from common.model.shared import Mount
from common.model.stack import FilesGeneration
from common.one_off import ONE_OFF_LABEL
from common.specs.project_mounts import mounted_image, project_volume_images, project_volume_mounts
from manager.state.progress_lookup import find_service_stack
from manager.store.base import StoreView


def with_deployed_files(
    view: StoreView, planned: StoreView, stack: Stack, specs: Iterable[ServiceSpec], restored: Revision | None
) -> Stack:
    """Return the stack with the generations of the deployed services, and without those of volumes that nothing mounts.

    `restored` is the target of a rollback.
    """
    files = {
        volume: generation
        for volume, generation in stack.files.items()
        if find_sharing_services(planned, stack, volume)
    }
    recorded = restored.files if restored else {}
    stopped = {service.spec.name for service in planned.find(Service, "stack", stack.spec.name) if service.stopped}
    for spec in sorted(specs, key=lambda spec: spec.name not in stopped):  # a service that runs has the last word
        for volume, mounted in project_volume_images(spec.task_template).items():
            image = recorded.get(volume, mounted)
            if image != mounted and not _will_be_delivered(planned, stack, volume, image):
                image = mounted
            current = stack.files.get(volume)
            if current is None or current.image != image:
                previous = _find_proven_image(view, stack, volume, current) if current else ""
                files[volume] = FilesGeneration(image=image, previous_image=previous, is_rollback=restored is not None)
            else:
                files[volume] = current

    revision = replace(stack.current_revision, files={volume: each.image for volume, each in files.items()})
    return replace(stack, files=files, revisions=[*stack.revisions[:-1], revision])


def _will_be_delivered(planned: StoreView, stack: Stack, volume: str, image: str) -> bool:
    """Return whether a task will bring the image to the volume. A migration that a rollback skips does not."""
    running = (service for service in find_sharing_services(planned, stack, volume) if not service.stopped)
    return any(project_volume_images(service.spec.task_template).get(volume) == image for service in running)


def _find_proven_image(view: StoreView, stack: Stack, volume: str, current: FilesGeneration) -> str:
    """Return the image that a failure of the next generation restores. It is not one that a service is still trying."""
    is_on_trial = current.previous_image and is_stable_image_of_update(view, stack, volume, current.previous_image)
    return current.previous_image if is_on_trial else current.image


def is_stable_image_of_update(view: StoreView, stack: Stack, volume: str, image: str) -> bool:
    """Return whether the rollback of an unfinished update would mount `image`."""
    specs = (service.previous_spec for service in find_sharing_services(view, stack, volume) if service.fallback)
    return any(project_volume_images(spec.task_template).get(volume) == image for spec in specs if spec)


def find_sharing_services(view: StoreView, stack: Stack, volume: str) -> list[Service]:
    services = view.find(Service, "volume", volume)
    own = (service for service in services if service.spec.labels.get(STACK_LABEL) == stack.spec.name)
    return [service for service in own if not service.pending_delete and ONE_OFF_LABEL not in service.spec.labels]


def find_mount_of_image(view: StoreView, stack: Stack, volume: str, image: str) -> Mount | None:
    for service in find_sharing_services(view, stack, volume):
        mount = project_volume_mounts(service.spec.task_template).get(volume)
        if mount and mounted_image(mount) == image:
            return mount
    return None


def find_current_mount(view: StoreView, stack: Stack, volume: str) -> Mount | None:
    """Return a mount with the volume's generation. Direct updates can leave none, as did earlier releases."""
    generation = stack.files.get(volume)
    return find_mount_of_image(view, stack, volume, generation.image) if generation else None


def find_task_generations(
    view: StoreView, service: Service, spec: TaskSpec | None
) -> dict[str, FilesGeneration] | None:
    """Return `Task.project_files`."""
    volumes = project_volume_mounts(spec)
    stack = find_service_stack(view, service) if volumes else None
    if stack is None:
        return None
    return {volume: stack.files[volume] for volume in volumes if find_current_mount(view, stack, volume)} or None
