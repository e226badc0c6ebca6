"""Performs automatic rollbacks, for the updater and for updates whose dependencies have failed."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

from msgspec.structs import replace

from common.compose.service_names import compose_service_key
from common.errors import ShoalError
from common.model import Service, Stack, Task
from common.model.stack import STABLE, FilesGeneration
from common.specs.project_mounts import project_volume_images
from manager.state.dependencies import is_awaited_to_complete
from manager.state.path_files import find_mount_of_image, find_sharing_services, is_stable_image_of_update
from manager.state.progress import with_progress, with_rollback
from manager.state.progress_lookup import find_service_stack
from manager.state.slots import is_job, should_task_run
from manager.store.base import Change, PutObject, StoreView
from manager.validation.admission import admit_automatic_rollback


def roll_back_update(view: StoreView, service: Service, message: str) -> list[Change]:
    """Return the changes that restore the service's last stable version. Raises ShoalError if admission rejects it.

    The project files that the update changed are restored too, and so are the services that were updated with the same files.
    """
    restored = {service.id: admit_automatic_rollback(view, service, message)}
    stack = find_service_stack(view, service)
    if stack is None:
        return [PutObject(restored[service.id])]

    files = dict(stack.files)
    key = compose_service_key(service.spec.name, service.spec.labels)
    shared_message = f"update rolled back because it shares project files with {key}"
    pending = [service]
    while pending:
        failed = pending.pop()
        for volume, image in _find_restored_images(view, stack, failed, restored[failed.id]):
            files[volume] = FilesGeneration(image=image, is_rollback=True)
            others = [other for other in find_sharing_services(view, stack, volume) if other.id not in restored]
            restored |= _roll_back_to_image(view, others, volume, image, shared_message)
            pending += [other for other in others if other.id in restored]

    changes: list[Change] = [PutObject(each) for each in restored.values()]
    if files != stack.files:
        changes.append(PutObject(_without_stable_marks(replace(stack, files=files), restored)))
    return changes


def _find_restored_images(
    view: StoreView, stack: Stack, failed: Service, restored: Service
) -> Iterator[tuple[str, str]]:
    """Yield each volume whose generation came with the failed update, and the image that it returns to."""
    stable_images = project_volume_images(restored.spec.task_template)
    for volume, image in project_volume_images(failed.spec.task_template).items():
        generation = stack.files.get(volume)
        stable = stable_images.get(volume, image)
        if generation is None or generation.image != image or stable == image:
            continue
        previous = generation.previous_image
        is_in_use = previous and find_mount_of_image(view, stack, volume, previous)  # after a partial deploy
        is_stable = previous and is_stable_image_of_update(view, stack, volume, previous)
        yield volume, previous if is_in_use or is_stable else stable


def _roll_back_to_image(
    view: StoreView, services: list[Service], volume: str, image: str, message: str
) -> dict[str, Service]:
    restored = {}
    for service in services:
        if _returns_to_image(view, service, volume, image):
            with suppress(ShoalError):  # it keeps its version, and sees the restored files
                restored[service.id] = admit_automatic_rollback(view, service, message)
    return restored


def _returns_to_image(view: StoreView, service: Service, volume: str, image: str) -> bool:
    """Return whether rolling the service back gives it `image`. A migration is left alone, because it would run again."""
    if service.previous_spec is None or is_job(service) or is_awaited_to_complete(view, service):
        return False
    if not (service.fallback or any(map(should_task_run, view.find(Task, "service", service.id)))):
        return False
    current = project_volume_images(service.spec.task_template).get(volume)
    return current != image and project_volume_images(service.previous_spec.task_template).get(volume) == image


def _without_stable_marks(stack: Stack, restored: dict[str, Service]) -> Stack:
    """Record the rollback of the services that had already finished their update."""
    revision = stack.current_revision
    progress = dict(revision.progress)
    for key, each in revision.progress.items():
        if each.state == STABLE and each.service_id in restored:
            progress[key] = with_rollback(restored[each.service_id], each)
    return replace(stack, revisions=[*stack.revisions[:-1], with_progress(stack, revision, progress)])
