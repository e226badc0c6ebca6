"""Keeps the tasks of deploy users from running images that the node holds for other stacks.

A stack proves its access to an image once per node. The node records the proof with the image, so restarts depend neither on the
registry nor on credentials that may have expired since.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from common.compose.names import STACK_LABEL, is_stack_repository
from common.errors import Forbidden, ShoalError
from common.model import Task
from common.protocol.wire import Assignments
from common.text.image_reference import parse_reference
from worker.agent.images.images import explain_task_pull_error, select_pull_credentials, task_image_names
from worker.agent.images.registry_access import AcceptedImageRecords, TaskRegistryAccess
from worker.engine.container.container import SERVICE_LABEL, Container
from worker.images.distribution.access import ImageOrigin, find_image_origin
from worker.images.distribution.confined import confine_registry_requests
from worker.images.distribution.credentials import RegistryCredentials
from worker.images.distribution.distribution import RegistryOperations
from worker.images.store import LocalImageStore


async def authorize_task_images(
    images: LocalImageStore,
    distribution: RegistryOperations,
    task: Task,
    assignments: Assignments,
    list_containers: Callable[[], Iterable[Container]],
    records: AcceptedImageRecords | None = None,
) -> None:
    """Check the task's access to its images, which must be on the node. Raises Forbidden."""
    stack = (task.service_annotations or {}).get(STACK_LABEL, "")
    if not (stack or task.confined):
        return
    for name in task_image_names(task):
        reference = parse_reference(name).with_default_tag()
        if distribution.is_cluster_registry(reference.domain):
            continue  # the managers have checked who owns the repository
        image = images.find(str(reference) if task.confined else name)
        if stack in image.record.authorized_stacks:
            continue
        origin = find_image_origin(images, distribution, image, reference)
        is_foreign = origin is ImageOrigin.LOCAL and name in task.foreign_images
        if task.preview_id and images.components.catalog.is_unpublished_build(reference):
            is_foreign = not is_stack_repository(reference.familiar_name, stack)
        if origin is not ImageOrigin.PRIVATE and not is_foreign:
            continue

        if task.confined and not _has_run_image(task, name, image.id, list_containers()):
            if is_foreign:
                raise Forbidden(f"access to image {name} is denied: it belongs to another stack", ("image", name))
            credentials = select_pull_credentials(task, assignments, reference)
            await _authorize_at_registry(
                images, distribution, TaskRegistryAccess(task, reference, credentials, records), assignments
            )
        if stack:
            images.components.catalog.authorize_stack(image.id, stack)


def _has_run_image(task: Task, name: str, image_id: str, containers: Iterable[Container]) -> bool:
    """Return whether an earlier task of the service used the image. Earlier releases recorded no other proof."""
    for container in containers:
        if container.labels.get(SERVICE_LABEL) == task.service_id:
            mounts = container.record.host.mounts or ()
            if container.record.image_id == image_id or any(m.type == "image" and m.source == name for m in mounts):
                return True
    return False


async def _authorize_at_registry(
    images: LocalImageStore, distribution: RegistryOperations, access: TaskRegistryAccess, assignments: Assignments
) -> None:
    reference = access.reference
    local_digests = images.components.catalog.repository_digests(reference)

    async def check(credentials: RegistryCredentials, accepted_digest: str) -> None:
        await distribution.check_access(
            reference, credentials, accepted_digest if accepted_digest in local_digests else ""
        )

    try:
        with confine_registry_requests(confined=True):
            await access.run(check)
    except ShoalError as error:
        name = reference.familiar_reference
        reason = explain_task_pull_error(error, reference, access.task, assignments)
        raise Forbidden(
            f"image {name} is private, and its registry has not confirmed this stack's access: {reason}",
            ("image", name),
        ) from None
