"""Resolves a stack's image tags to digests. The daemon queries the registries, so this works for every client."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import suppress

from msgspec.structs import replace

from common.api.parse import convert_json_object
from common.compose.images import pinned_image_from_distribution
from common.errors import InvalidArgument, ShoalError
from common.model import Deployment, PinnedImage
from common.text.image_reference import ImageReference, parse_reference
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

_MAX_CONCURRENT_LOOKUPS = 8


async def pin_deployment_images(
    distribution: RegistryOperations, deployment: Deployment, headers: Mapping[str, str], cluster: Mapping[str, str]
) -> Deployment:
    """Add image digests and registry credentials for the services that lack them.

    `headers` carries the client's credentials, in the same format as for builds. `cluster` maps each registry to an auth header with
    the cluster's stored credentials; these are never copied into services. If a lookup fails, the digest is omitted and the managers
    keep the previous digest.
    """
    semaphore, lookups = (
        asyncio.Semaphore(_MAX_CONCURRENT_LOOKUPS),
        dict[str, tuple[ImageReference, RegistryCredentials]](),
    )
    for name, service in deployment.project.get("services", {}).items():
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

    pending = [*{item for name, item in lookups.items() if name not in deployment.images and not item[0].digest}]
    pins = dict(zip(pending, await asyncio.gather(*(resolve_digest(*item) for item in pending)), strict=True))
    images = {name: result for name, item in lookups.items() if (result := pins.get(item))}
    client_auth = {
        name: encode_auth_header(credentials) for name, (_, credentials) in lookups.items() if credentials != ANONYMOUS
    }
    return replace(deployment, images=images | deployment.images, credentials=client_auth | deployment.credentials)
