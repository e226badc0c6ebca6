"""Provides the node's single entry point for pull, push and other registry operations."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing
from typing import Any, TypeVar

from common.aio.backoff import Backoff
from common.api.filters import QueryFilters
from common.errors import NotFound, Unavailable
from common.settings import DaemonSettings
from common.text.image_reference import ImageReference
from worker.host.registry_errors import PullDenied
from worker.images.distribution.confined import is_caller_confined
from worker.images.distribution.credentials import ANONYMOUS, RegistryCredentials
from worker.images.distribution.describe import ImageDescriber, ImageDescription
from worker.images.distribution.origin import ClusterRegistry, ImagePullSource
from worker.images.distribution.platforms import Platform
from worker.images.distribution.progress import ProgressMessage, stream_progress
from worker.images.distribution.pull import ImagePuller, matches_platform, resolve_manifest
from worker.images.distribution.push import ImagePusher
from worker.images.distribution.search import search_registry
from worker.images.distribution.transport import RegistryTransport
from worker.images.p2p.sharing import PeerBlobSharing
from worker.images.pins import GcPinSet
from worker.images.store import LocalImageStore

_DESCRIBE_TIMEOUT = 3.0  # seconds; for an optional query to reach the registry
_REACHED_QUERY_TIMEOUT = 15.0  # seconds for the rest of that query, which can take many requests
CHECK_TIMEOUT = 4.0  # seconds for a build to learn a tag's digest
_UNRESPONSIVE_BACKOFF = 3.0, 30.0  # initial and maximum seconds to skip an unresponsive registry

T = TypeVar("T")
_Query = Callable[[ImagePullSource], Awaitable[T]]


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
        self._describer = ImageDescriber(images.components.pins)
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
        accepted_digest: str = "",
    ) -> AsyncGenerator[ProgressMessage, None]:
        """Pull an image, yielding Docker's progress messages. Closing the generator cancels the pull, which can resume later."""
        return stream_progress(
            lambda progress: self._puller.pull(
                reference,
                credentials,
                progress,
                platform=platform,
                all_tags=all_tags,
                collectible=collectible,
                accepted_digest=accepted_digest,
            )
        )

    async def pull_quietly(
        self,
        reference: ImageReference,
        credentials: RegistryCredentials = ANONYMOUS,
        *,
        platform: str = "",
        collectible: bool = False,
        accepted_digest: str = "",
    ) -> None:
        messages = self.pull(
            reference, credentials, platform=platform, collectible=collectible, accepted_digest=accepted_digest
        )
        async with aclosing(messages):
            async for _ in messages:
                pass

    def push(
        self,
        reference: ImageReference,
        credentials: RegistryCredentials,
        platform: Platform | None = None,
        *,
        collectible: bool = False,
        source: str = "",
    ) -> AsyncGenerator[ProgressMessage, None]:
        """Push one tag, or every tag of the repository if the reference has none.

        With `source`, push that local image under the reference instead. The node's own tag is neither read nor changed.
        Raises NotFound immediately if an image is missing or does not match `platform`.
        """
        tags = [reference.with_default_tag()] if source else self._select_local_tags(reference)
        sources = {tag: source or str(tag) for tag in tags}

        for tag, name in sources.items():
            stored = self._images.find(name)
            if platform and not matches_platform(stored, platform):
                raise NotFound(
                    f"image with reference {tag.familiar_reference} was found but does not provide the "
                    f"specified platform ({platform})"
                )
        return stream_progress(
            lambda progress: self._pusher.push(sources, credentials, progress, collectible=collectible)
        )

    def _select_local_tags(self, reference: ImageReference) -> list[ImageReference]:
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
        return [reference] if reference.tag else tags

    async def describe(self, reference: ImageReference, credentials: RegistryCredentials) -> dict[str, Any]:
        """Return the descriptor and platforms of a reference at its registry, for GET /distribution/{name}/json."""
        reference = reference.with_default_tag()
        is_optional = self._exists_locally(reference)
        description = await self._query(reference, credentials, self._describer.describe, is_optional=is_optional)
        return description.to_api()

    async def describe_manifests(self, reference: ImageReference, credentials: RegistryCredentials) -> ImageDescription:
        """Return the manifest of each platform of a reference at its registry."""
        return await self._query(reference, credentials, self._describer.describe, is_optional=False)

    async def list_volumes(self, reference: ImageReference, credentials: RegistryCredentials) -> list[str]:
        """Return the VOLUME paths of a reference at its registry."""
        return await self._query(reference, credentials, self._describer.list_volumes, is_optional=False)

    async def resolve_digest(
        self, reference: ImageReference, credentials: RegistryCredentials, *, is_optional: bool = False
    ) -> str:
        """Return the digest of a reference at its registry, which also proves that the credentials give access to the image."""
        head = await self._query(reference, credentials, ImagePullSource.resolve, is_optional=is_optional)
        return head.digest

    async def peek_digest(self, tag: ImageReference, credentials: RegistryCredentials) -> str:
        """Act like `resolve_digest`, but never fall back to GET, which counts toward pull limits."""

        async def peek(origin: ImagePullSource) -> str:
            repository = await origin.repository()
            repository.retries_requests = False
            if head := await repository.head_manifest(tag.tag):
                return head.digest
            raise PullDenied(
                "the registry lacks the tag, requires other credentials, or does not support HEAD requests"
            )

        return await self._query(tag, credentials, peek, is_optional=False)

    async def check_reference(
        self,
        reference: ImageReference,
        credentials: RegistryCredentials,
        platform: Platform | None = None,
        pins: GcPinSet | None = None,
        *,
        is_stored: Callable[[str], bool] = lambda _: True,
    ) -> str:
        """Return the digest of a reference for a caller that has a fallback, with a short timeout and no retries.

        Unless that digest `is_stored`, also fetch its manifests into `pins`, because a rate limit applies only to that step.
        """

        async def check(origin: ImagePullSource) -> str:
            async with asyncio.timeout(CHECK_TIMEOUT):
                repository = await origin.repository()
                repository.retries_requests = False
                head = await origin.resolve()
            if pins is not None and not is_stored(head.digest):
                async with asyncio.timeout(_REACHED_QUERY_TIMEOUT):
                    await resolve_manifest(origin, pins, platform)
            return head.digest

        try:
            # A confined user's failures must not make other builds skip the registry.
            return await self._query(reference, credentials, check, is_optional=not is_caller_confined())
        except TimeoutError:
            raise Unavailable(f"request to registry {reference.domain} timed out") from None

    async def check_access(
        self, reference: ImageReference, credentials: RegistryCredentials, accepted_digest: str
    ) -> None:
        """Check that the credentials give access to the image. An `accepted_digest` suffices if the registry fails or refuses."""
        async with self._puller.open_source(reference, credentials, accepted_digest=accepted_digest) as origin:
            await origin.resolve()

    async def _query(
        self, reference: ImageReference, credentials: RegistryCredentials, query: _Query[T], *, is_optional: bool
    ) -> T:
        """Run a query on the reference's repository. Raises NotFound, PullDenied, Unavailable.

        `is_optional` means that the caller can continue without a response. A deploy queries the registry of every service, so an
        unresponsive one then gets a short timeout and a backoff. The cluster's own registry is exempt.
        """
        domain = reference.domain
        if self.is_cluster_registry(domain) or not is_optional:
            return await self._run_query(reference, credentials, query)
        until, backoff = self._unresponsive.get(domain) or (0.0, Backoff(*_UNRESPONSIVE_BACKOFF))
        if time.monotonic() < until:
            raise Unavailable(f"registry {domain} recently failed to respond: try again later")

        async def query_reached_registry(origin: ImagePullSource) -> T:
            await origin.repository()
            deadline.reschedule(asyncio.get_running_loop().time() + _REACHED_QUERY_TIMEOUT)
            return await query(origin)

        try:
            async with asyncio.timeout(_DESCRIBE_TIMEOUT) as deadline:
                result = await self._run_query(reference, credentials, query_reached_registry)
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

    async def _run_query(self, reference: ImageReference, credentials: RegistryCredentials, query: _Query[T]) -> T:
        caches_blobs = not self.is_cluster_registry(reference.domain)
        async with self._puller.open_source(reference, credentials, caches_blobs=caches_blobs) as origin:
            return await query(origin)

    async def search(
        self, term: str, credentials: RegistryCredentials, filters: QueryFilters, limit: int
    ) -> list[dict[str, Any]]:
        return await search_registry(self._transport, term, credentials, filters, limit)
