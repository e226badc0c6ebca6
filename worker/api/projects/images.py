"""Resolves a stack's image tags to digests. The daemon queries the registries, so this works for every client.

An image that is not pinned is identified only by its tag, so this module also finds the tasks that run an earlier image of the tag.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Any

from msgspec.structs import replace

from common.api.parse import convert_json_object
from common.compose.extensions import PULL_POLICY_BY_NAME
from common.compose.images import LOCAL_PULL_POLICIES, pinned_image_from_distribution
from common.compose.names import is_compose_mode
from common.compose.service_names import cluster_service_name
from common.errors import InvalidArgument, NotFound, ShoalError
from common.model import Deployment, PinnedImage
from common.text.image_reference import ImageReference, parse_reference
from worker.engine.container.container import SERVICE_NAME_LABEL, TASK_LABEL, Container
from worker.images.distribution.credentials import (
    ANONYMOUS,
    AUTH_HEADER,
    CONFIG_HEADER,
    RegistryCredentials,
    credentials_from_headers,
    encode_auth_header,
    try_credentials,
)
from worker.images.distribution.distribution import RegistryOperations
from worker.images.store import LocalImageStore

_MAX_CONCURRENT_LOOKUPS = 8


async def pin_deployment_images(
    distribution: RegistryOperations, deployment: Deployment, headers: Mapping[str, str], cluster: Mapping[str, str]
) -> Deployment:
    """Add image digests and registry credentials for the services that lack them.

    `headers` carries the client's credentials, in the same format as for builds. `cluster` maps each registry to an auth header with
    the cluster's stored credentials; these are never copied into services. If a lookup fails, the digest is omitted and the managers
    keep the previous digest. There is no lookup for a service whose pull policy prefers the node's image.
    """
    semaphore, lookups = (
        asyncio.Semaphore(_MAX_CONCURRENT_LOOKUPS),
        dict[str, tuple[ImageReference, RegistryCredentials]](),
    )
    services = deployment.project.get("services", {})
    for name, service in services.items():
        if not deployment.only or name in deployment.only:
            with suppress(InvalidArgument):  # the managers report invalid references
                image = parse_reference(str(service.get("image") or ""))
                auth_headers = {
                    AUTH_HEADER: deployment.credentials.get(name, ""),
                    CONFIG_HEADER: headers.get(CONFIG_HEADER, ""),
                }
                lookups[name] = image, credentials_from_headers(auth_headers, image.domain)

    async def resolve_digest(image: ImageReference, credentials: RegistryCredentials) -> PinnedImage | None:
        with suppress(ShoalError):
            async with semaphore:
                stored = credentials_from_headers({AUTH_HEADER: cluster.get(image.domain, "")}, image.domain)
                result = await try_credentials((credentials, stored), lambda item: distribution.describe(image, item))
                return convert_json_object(pinned_image_from_distribution(result), PinnedImage)
        return None

    unpinned = {
        name: item
        for name, item in lookups.items()
        if not (name in deployment.images or item[0].digest or _prefers_local_image(services[name]))
    }
    pending = [*{*unpinned.values()}]
    pins = dict(zip(pending, await asyncio.gather(*(resolve_digest(*item) for item in pending)), strict=True))
    images = {name: result for name, item in unpinned.items() if (result := pins.get(item))}
    client_auth = {
        name: encode_auth_header(credentials) for name, (_, credentials) in lookups.items() if credentials != ANONYMOUS
    }
    return replace(deployment, images=images | deployment.images, credentials=client_auth | deployment.credentials)


def find_stale_tasks(
    stack: str, deployment: Deployment, containers: Iterable[Container], images: LocalImageStore
) -> list[str]:
    """Return the IDs of this node's tasks whose image was rebuilt, pulled or retagged here, as Docker Compose detects it.

    A pinned task counts only if its service prefers the node's image. Otherwise, a registry outage could move it to an old local tag.
    """
    services = {
        cluster_service_name(stack, key): service
        for key, service in deployment.project.get("services", {}).items()
        if is_compose_mode(service)
    }
    stale = []
    for container in containers:
        service = services.get(container.labels.get(SERVICE_NAME_LABEL, ""))
        if (
            service
            and TASK_LABEL in container.labels
            and ("@" not in container.record.image or _prefers_local_image(service))
        ):
            with suppress(InvalidArgument, NotFound):
                tag = parse_reference(str(service.get("image") or "")).with_default_tag()
                if images.find(str(tag)).id != container.record.image_id:
                    stale.append(container.labels[TASK_LABEL])
    return stale


def _prefers_local_image(service: Mapping[str, Any]) -> bool:
    return PULL_POLICY_BY_NAME.get(str(service.get("pull_policy"))) in LOCAL_PULL_POLICIES
