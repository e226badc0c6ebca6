"""Looks up tags in their registries for this node's manager, which checks for outdated images and upgrades services."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial

from aiohttp import web

from common.api import http
from common.api.parse import convert_json_object
from common.compose.images import pinned_image_from_distribution
from common.errors import NotFound, ShoalError
from common.model import PinnedImage
from common.protocol.tag_lookup_api import TAG_LOOKUP_PATH, TagLookup, TagLookupResult
from common.text.image_reference import ImageReference, parse_reference
from worker.host.registry_errors import explain_pull_error
from worker.images.distribution.confined import confine_registry_requests
from worker.images.distribution.credentials import RegistryCredentials, credentials_for_registry, try_credentials
from worker.images.distribution.distribution import RegistryOperations
from worker.images.distribution.platforms import parse_platform

LOOKUP_TIMEOUT = 30.0  # seconds


def routes(distribution: RegistryOperations) -> list[web.RouteDef]:
    async def respond(request: web.Request) -> web.Response:
        return http.json_response(await look_up_tag(distribution, await http.read_json(request, TagLookup)))

    return [web.post(TAG_LOOKUP_PATH, respond)]


async def look_up_tag(distribution: RegistryOperations, lookup: TagLookup) -> TagLookupResult:
    """Report the registry's errors in the result, so that the manager can distinguish them from those of this daemon."""
    tag = parse_reference(lookup.name).with_default_tag()
    if distribution.is_cluster_registry(tag.domain) and not lookup.is_pushed:
        return TagLookupResult()

    query = partial(_compare if lookup.compares_with else _peek, distribution, lookup, tag)
    try:
        with confine_registry_requests(confined=lookup.is_confined):
            async with asyncio.timeout(LOOKUP_TIMEOUT):
                return await try_credentials(credentials_for_registry(lookup.credentials, tag.domain), query)
    except TimeoutError:
        return TagLookupResult(error=f"request to registry {tag.domain} timed out", is_outage=True)
    except ShoalError as error:
        return TagLookupResult(error=explain_pull_error(error, tag), is_outage=not isinstance(error, NotFound))


async def _peek(
    distribution: RegistryOperations, lookup: TagLookup, tag: ImageReference, credentials: RegistryCredentials
) -> TagLookupResult:
    return TagLookupResult(image=PinnedImage(digest=await distribution.peek_digest(tag, credentials)))


async def _compare(
    distribution: RegistryOperations, lookup: TagLookup, tag: ImageReference, credentials: RegistryCredentials
) -> TagLookupResult:
    new = await distribution.describe_manifests(tag, credentials)
    image = convert_json_object(pinned_image_from_distribution(new.to_api()), PinnedImage)
    if new.digest == lookup.compares_with:
        return TagLookupResult(image=image, is_same_image=True)

    platforms = [*map(parse_platform, lookup.platforms)]
    if not any(map(new.manifest_digest_for, platforms)):
        return TagLookupResult(error=f"the tag no longer has an image for {' or '.join(lookup.platforms)}")
    with suppress(NotFound):  # the registry has deleted it, so other nodes could not pull it
        old = await distribution.describe_manifests(tag._replace(tag="", digest=lookup.compares_with), credentials)
        if new.has_same_images(old, platforms):
            return TagLookupResult(image=image, is_same_image=True)

    volumes = await distribution.list_volumes(tag._replace(tag="", digest=new.digest), credentials)
    return TagLookupResult(image=image, volumes=volumes)
