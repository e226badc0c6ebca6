"""Provides the node's single entry point for pull, push and other registry operations."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Any

from common.aio.backoff import Backoff
from common.api.filters import QueryFilters
from common.errors import NotFound, Unavailable
from common.settings import DaemonSettings
from common.text.image_reference import ImageReference
from worker.host.registry_errors import RegistryError, pull_error
from worker.images.config import parse_image_config
from worker.images.distribution.credentials import ANONYMOUS, RegistryCredentials
from worker.images.distribution.media import INDEX_TYPES
from worker.images.distribution.origin import ClusterRegistry
from worker.images.distribution.platforms import Platform
from worker.images.distribution.progress import ProgressMessage, stream_progress
from worker.images.distribution.pull import ImagePuller, matches_platform, parse_image_index, parse_image_manifest
from worker.images.distribution.push import ImagePusher
from worker.images.distribution.repository import open_registry_repository
from worker.images.distribution.search import search_registry
from worker.images.distribution.transport import RegistryTransport
from worker.images.p2p.sharing import PeerBlobSharing
from worker.images.store import LocalImageStore

_DESCRIBE_TIMEOUT = 3.0  # seconds; applies only if the image exists locally
_UNRESPONSIVE_BACKOFF = 3.0, 30.0  # initial and maximum seconds to skip an unresponsive registry


class RegistryOperations:
    """Performs registry operations. No connections stay open while it is idle."""

    def __init__(
        self,
        settings: DaemonSettings,
        images: LocalImageStore,
        sharing: PeerBlobSharing | None = None,
        cluster_registry: ClusterRegistry | None = None,
    ) -> None:
        self._images = images
        self._cluster_registry = cluster_registry
        self._unresponsive: dict[str, tuple[float, Backoff]] = {}  # registry → (skip until, backoff)
        self._transport = RegistryTransport(settings)
        self._puller = ImagePuller(
            images, self._transport, sharing or PeerBlobSharing(images.components), cluster_registry
        )
        self._pusher = ImagePusher(images, self._transport, cluster_registry)

    def is_cluster_registry(self, domain: str) -> bool:
        return self._cluster_registry is not None and self._cluster_registry.serves_domain(domain)

    def pull(
        self,
        reference: ImageReference,
        credentials: RegistryCredentials = ANONYMOUS,
        *,
        platform: str = "",
        all_tags: bool = False,
        collectible: bool = False,
    ) -> AsyncGenerator[ProgressMessage, None]:
        """Pull an image, yielding Docker's progress messages. Closing the generator cancels the pull, which can resume later."""
        return stream_progress(
            lambda progress: self._puller.pull(
                reference, credentials, progress, platform=platform, all_tags=all_tags, collectible=collectible
            )
        )

    async def pull_quietly(
        self,
        reference: ImageReference,
        credentials: RegistryCredentials = ANONYMOUS,
        *,
        platform: str = "",
        collectible: bool = False,
    ) -> None:
        async with aclosing(self.pull(reference, credentials, platform=platform, collectible=collectible)) as messages:
            async for _ in messages:
                pass

    def push(
        self,
        reference: ImageReference,
        credentials: RegistryCredentials,
        platform: Platform | None = None,
        *,
        collectible: bool = False,
    ) -> AsyncGenerator[ProgressMessage, None]:
        """Push one tag, or every tag of the repository if the reference has none.

        Raises NotFound immediately if a tag is missing or its image does not match `platform`.
        """
        tags = self._images.components.catalog.repository_tags(reference.familiar_name)
        if not tags:
            raise NotFound(
                f"An image does not exist locally with the tag: {reference.familiar_name}",
                ("image", reference.familiar_reference),
            )
        if reference.tag and str(reference) not in map(str, tags):
            raise NotFound(
                f"tag does not exist: {reference.familiar_reference}", ("image", reference.familiar_reference)
            )
        selected = [reference] if reference.tag else tags
        if mismatched := [
            tag for tag in selected if platform and not matches_platform(self._images.find(str(tag)), platform)
        ]:
            raise NotFound(
                f"image with reference {mismatched[0].familiar_reference} was found but does not provide the "
                f"specified platform ({platform})"
            )
        return stream_progress(
            lambda progress: self._pusher.push(selected, credentials, progress, collectible=collectible)
        )

    async def describe(self, reference: ImageReference, credentials: RegistryCredentials) -> dict[str, Any]:
        """Return the descriptor and platforms of a reference at its registry, for GET /distribution/{name}/json.

        Clients call this for every service, so if the image exists locally, an unresponsive registry gets a short timeout and a
        backoff. The cluster's own registry is exempt.
        """
        reference = reference.with_default_tag()
        domain = reference.domain
        if self.is_cluster_registry(domain) or not self._exists_locally(reference):
            return await self._describe(reference, credentials)
        until, backoff = self._unresponsive.get(domain) or (0.0, Backoff(*_UNRESPONSIVE_BACKOFF))
        if time.monotonic() < until:
            raise Unavailable(f"registry {domain} recently failed to respond: try again later")
        try:
            async with asyncio.timeout(_DESCRIBE_TIMEOUT):
                result = await self._describe(reference, credentials)
        except (TimeoutError, Unavailable) as error:
            self._unresponsive[domain] = time.monotonic() + backoff.next_delay(), backoff
            raise Unavailable(str(error) or f"request to registry {domain} timed out") from None
        self._unresponsive.pop(domain, None)
        return result

    def _exists_locally(self, reference: ImageReference) -> bool:
        try:
            return bool(self._images.find(str(reference)))
        except NotFound:
            return False

    async def _describe(self, reference: ImageReference, credentials: RegistryCredentials) -> dict[str, Any]:
        try:
            async with open_registry_repository(self._transport, reference, credentials) as repository:
                manifest = await repository.fetch_manifest(reference.digest or reference.tag)
                if manifest.media_type in INDEX_TYPES:
                    offered = [entry.platform for entry in parse_image_index(manifest).manifests]
                    platforms = [_platform_fields(p.os, p.architecture, p.variant) for p in offered]
                else:
                    config = parse_image_config(
                        await repository.fetch_small_blob(parse_image_manifest(manifest).config.digest)
                    )
                    platforms = [_platform_fields(config.os, config.architecture, config.variant)]
        except RegistryError as error:
            raise pull_error(error, reference) from None
        descriptor = {"mediaType": manifest.media_type, "digest": manifest.digest, "size": len(manifest.data)}
        return {"Descriptor": descriptor, "Platforms": platforms}

    async def search(
        self, term: str, credentials: RegistryCredentials, filters: QueryFilters, limit: int
    ) -> list[dict[str, Any]]:
        return await search_registry(self._transport, term, credentials, filters, limit)


def _platform_fields(os: str, architecture: str, variant: str) -> dict[str, str]:
    fields = {"architecture": architecture, "os": os, "variant": variant}
    return {key: value for key, value in fields.items() if value}
