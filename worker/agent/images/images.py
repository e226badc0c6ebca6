"""Ensures that a task's images are present, pulling them according to its pull policy with the service's or the cluster's credentials."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial

import structlog

from common.compose.runtime_policy import runtime_policy
from common.errors import NotFound, ShoalError, Unavailable
from common.model import Task
from common.project_paths import is_files_image
from common.protocol.wire import Assignments
from common.specs.project_mounts import mounted_images
from common.text.image_reference import ImageReference, parse_reference
from worker.agent.containers.translate import container_spec
from worker.agent.images.registry_access import AcceptedImageRecords, TaskRegistryAccess
from worker.host.registry_errors import PullDenied, explain_pull_error
from worker.images.distribution.confined import confine_registry_requests
from worker.images.distribution.credentials import (
    RegistryCredentials,
    credentials_for_registry,
    try_credentials,
)
from worker.images.distribution.distribution import RegistryOperations
from worker.images.distribution.foreign_images import is_pulled_for_other_platform
from worker.images.store import LocalImageStore

TAG_CHECK_TIMEOUT = 5.0  # seconds; does not limit the download that may follow

log = structlog.get_logger()


async def ensure_task_images(
    images: LocalImageStore,
    distribution: RegistryOperations,
    task: Task,
    assignments: Assignments,
    records: AcceptedImageRecords | None = None,
) -> None:
    """Ensure the container's image and any mounted images. Raises NotFound with the reason.

    Tasks of stack-scoped users resolve images by name only, because an ID could refer to another stack's image.
    """
    spec = container_spec(task)
    for image in task_image_names(task):
        reference = parse_reference(image).with_default_tag()
        credentials = select_pull_credentials(task, assignments, reference)
        name = str(reference) if task.confined else image
        policy = "missing" if is_files_image(image) else spec.pull_policy  # the tag of a project's files never moves
        follows_tags = not policy and not runtime_policy(task.service_annotations).keeps_pulled_tags
        if follows_tags and reference.digest and images.components.catalog.is_unpublished_tag(reference):
            reference = reference._replace(tag="")  # otherwise, the pull would move the tag
        needs_registry = distribution.is_cluster_registry(reference.domain) or (
            policy == "always" and not reference.digest
        )
        access = TaskRegistryAccess(task, reference, credentials, None if needs_registry else records)
        if copy := (task.image_copies or {}).get(image):
            await _pull_copy_if_missing(images, distribution, task, reference, copy)
        with confine_registry_requests(confined=task.confined):
            if follows_tags and images.components.catalog.is_pulled_tag(reference):
                await _update_pulled_tag(images, distribution, reference, credentials)
            await _ensure_image(images, distribution, name, policy, access, assignments)


def task_image_names(task: Task) -> list[str]:
    """Return every image that the task reads."""
    spec = container_spec(task)
    return [spec.image, *mounted_images(spec.mounts)]


def is_image_available(images: LocalImageStore, distribution: RegistryOperations, name: str) -> bool:
    """Return whether a task with `pull_policy: never` could start from the image on this node."""
    try:
        return _is_deployed_build(distribution, parse_reference(name)) or bool(images.find(name))
    except ShoalError:
        return False


def _is_deployed_build(distribution: RegistryOperations, reference: ImageReference) -> bool:
    """What a deploy built or uploaded counts as local, although it reaches the other nodes through the cluster's registry."""
    return bool(reference.digest) and distribution.is_cluster_registry(reference.domain)


async def _pull_copy_if_missing(
    images: LocalImageStore, distribution: RegistryOperations, task: Task, reference: ImageReference, copy: str
) -> None:
    """Get an imported image from the built-in registry. Its own name may belong to a stranger at an outside registry."""
    with suppress(NotFound):
        images.find(str(reference))
        return
    access = TaskRegistryAccess(task, parse_reference(copy), [])
    await _ensure_image(images, distribution, copy, "missing", access, Assignments())
    images.tag(images.find(copy), reference._replace(tag="") if reference.digest else reference, collectible=True)


async def _update_pulled_tag(
    images: LocalImageStore,
    distribution: RegistryOperations,
    reference: ImageReference,
    credentials: list[RegistryCredentials],
) -> None:
    """Pull the tag if it has moved. As in Swarm, the task uses the local image if that fails."""
    catalog = images.components.catalog
    local = images.find(str(reference))
    catalog.record_use(local.id, collectible=True)  # keeps it during the check
    try:
        async with asyncio.timeout(TAG_CHECK_TIMEOUT):
            digest = await try_credentials(credentials, partial(distribution.resolve_digest, reference))
        if digest not in catalog.repository_digests(reference):
            await try_credentials(credentials, partial(distribution.pull_quietly, reference, collectible=True))
    except (ShoalError, TimeoutError) as error:
        reason = str(error) or "timed out"
        log.warning("failed to update a tag, using the local image", image=str(reference), error=reason)


async def _ensure_image(
    images: LocalImageStore,
    distribution: RegistryOperations,
    image: str,
    policy: str,
    access: TaskRegistryAccess,
    assignments: Assignments,
) -> None:
    reference = access.reference
    try:
        images.components.catalog.record_use(images.find(image).id, collectible=True)
        if policy != "always" or reference.digest:
            if policy != "never" and is_pulled_for_other_platform(images.components.catalog, image):
                await _try_to_pull_native_image(distribution, access)
            return
        missing = f"failed to pull image {image} (pull policy is always)"
    except NotFound as error:
        missing = error.message
        if policy == "never" and not _is_deployed_build(distribution, reference):
            raise NotFound(f"{missing}, and its pull policy is never", ("image", image)) from None
    try:
        await access.run(partial(_pull, distribution, reference))
    except ShoalError as error:
        reason = explain_task_pull_error(error, reference, access.task, assignments)
        error_type = PullDenied if isinstance(error, PullDenied) else NotFound
        raise error_type(f"{missing}: {reason}", ("image", image)) from None


async def _try_to_pull_native_image(distribution: RegistryOperations, access: TaskRegistryAccess) -> None:
    try:
        await access.run(partial(_pull, distribution, access.reference))
    except ShoalError as error:
        log.warning("failed to replace an image of another platform", image=str(access.reference), error=str(error))


async def _pull(
    distribution: RegistryOperations, reference: ImageReference, credentials: RegistryCredentials, accepted_digest: str
) -> None:
    pull = partial(distribution.pull_quietly, collectible=True, accepted_digest=accepted_digest)
    try:
        await pull(reference, credentials)
    except Unavailable:
        if reference.digest or not accepted_digest:
            raise
        # A rate-limited registry still reports that the tag has moved, but does not serve the new image.
        await pull(reference._replace(digest=accepted_digest), credentials)


def explain_task_pull_error(error: ShoalError, reference: ImageReference, task: Task, assignments: Assignments) -> str:
    """Return the error's message. After a denial, add the command that gives the task credentials."""
    reason = explain_pull_error(error, reference)
    if not isinstance(error, PullDenied):
        return reason

    stored = assignments.accounts.get(task.service_id)
    shared_login = f"`shoal registry login --shared {reference.domain}`"
    if stored and reference.domain in stored.withheld:
        return f"{reason}; the cluster's login is withheld from the services of deploy users: an admin can share it with {shared_login}"
    if task.confined:
        return f"{reason}; an admin can store credentials for the services of deploy users with {shared_login}"
    if select_pull_credentials(task, assignments, reference):
        return f"{reason}; run `shoal registry login {reference.domain}` to update the credentials for all nodes"
    return reason


def select_pull_credentials(
    task: Task, assignments: Assignments, reference: ImageReference
) -> list[RegistryCredentials]:
    """Return the credentials that match the image's registry, in the order to try: the service's, then the cluster's."""
    stored = assignments.accounts.get(task.service_id)
    headers = (stored.header, stored.registries.get(reference.domain, "")) if stored else ()
    return credentials_for_registry(headers, reference.domain)
