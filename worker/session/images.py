"""A task's images: taken from the node, or pulled with an account of the service's or the cluster's, as the pull policy says."""

from __future__ import annotations

from common.errors import NotFound, ShoalError
from common.model import Task
from common.reference import Reference, parse_reference
from common.wire import Assignments
from worker.distribution.confined import task_confinement
from worker.distribution.credentials import AUTH_HEADER, Credentials, credentials_from_headers, try_credentials
from worker.distribution.endpoints import registry_host
from worker.node.node import Engine
from worker.node.refusal import PullDenied
from worker.session.translate import container_spec


async def ensure_task_images(engine: Engine, task: Task, assignments: Assignments) -> None:
    """That of the container and those mounted in it. Users of stacks name them, and by no id, which could be another stack's. Raises
    NotFound with the reason."""
    spec = container_spec(task)
    for image in (spec.image, *(mount.source for mount in spec.mounts if mount.type == "image")):
        reference = parse_reference(image).with_default_tag()
        accounts = select_credentials(task, assignments, reference)
        with task_confinement(confined=task.confined):
            await _ensure_image(
                engine, str(reference) if task.confined else image, reference, spec.pull_policy, accounts
            )


async def _ensure_image(
    engine: Engine, image: str, reference: Reference, policy: str, accounts: list[Credentials]
) -> None:
    """Pull it where the policy asks for that: by default where it is not here."""
    try:
        engine.images.find(image)
        if policy != "always" or reference.digest:
            return
        missing = f"image {image} is here, but its pull policy is always"
    except NotFound as error:
        missing = error.message
        if policy == "never":
            raise NotFound(f"{missing}, and its pull policy is never", ("image", image)) from None
    try:
        await try_credentials(accounts, lambda account: engine.distribution.pull_quietly(reference, account))
    except ShoalError as error:
        other = f"; `shoal registry login {reference.domain}` gives all nodes another account"
        hint = other if accounts and isinstance(error, PullDenied) else ""
        raise NotFound(f"{missing}: {error.message}{hint}", ("image", image)) from None


def select_credentials(task: Task, assignments: Assignments, reference: Reference) -> list[Credentials]:
    """Those for the image's registry: the one that came with the service, if it is for this one, then the cluster's."""
    stored = assignments.accounts.get(task.service_id)
    headers = (stored.header, stored.registries.get(reference.domain, "")) if stored else ()
    found = (credentials_from_headers({AUTH_HEADER: header}, reference.domain) for header in headers if header)
    own = registry_host(reference.domain)
    return [account for account in found if registry_host(account.server_address or reference.domain) == own]
