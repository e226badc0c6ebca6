"""Implements a pull-through cache for other registries.

localhost:5000/NAME/… is fetched once from the registry NAME, stored by the cluster and served even while that registry is
unreachable. Tags are revalidated periodically with HEAD, which does not count toward pull quotas. Digests are immutable and are
never revalidated. Under disk pressure, unneeded images are dropped (worker/images/registry/cache_evictor.py).
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import AbstractContextManager, asynccontextmanager, nullcontext
from datetime import UTC, datetime
from functools import partial
from typing import NamedTuple

import structlog
from yarl import URL

from common.clock import is_due
from common.errors import NotFound, ShoalError, Unavailable
from common.protocol.registry_api import Manifest, PutManifest
from common.settings import DaemonSettings
from common.text.image_reference import DEFAULT_DOMAIN, ImageReference
from worker.host.locks import KeyedLocks
from worker.host.registry_errors import RegistryError
from worker.images.distribution.credentials import ANONYMOUS, RegistryCredentials
from worker.images.distribution.endpoints import RegistryEndpoint, is_insecure_registry, registry_endpoints
from worker.images.distribution.repository import (
    FetchedManifest,
    RegistryRepositoryClient,
    RegistryRetryState,
    open_registry_repository,
)
from worker.images.distribution.shared_manifest import fetch_shared_manifest
from worker.images.distribution.transport import NETWORK_ERRORS, RegistryTransport
from worker.images.p2p.body import BatchedBodyReader
from worker.images.p2p.partial_blob import BlobStream
from worker.images.registry import manifest_parser, names
from worker.images.registry.cache_use import CacheUseReporter
from worker.images.registry.content import RegistryContentStore, ReplicaBlobUpstream
from worker.images.registry.metadata import RegistryMetadataClient

TAG_TTL = 60.0  # seconds before a tag is revalidated
REVALIDATION_TIMEOUT = 5.0  # seconds to wait for the upstream before a cached tag is served
UNREACHABLE_ERRORS = (Unavailable, *NETWORK_ERRORS)

log = structlog.get_logger()


class PullThroughRegistry(NamedTuple):
    """Describes a cached registry. If `endpoint` is None, it is derived from `name`."""

    name: str
    endpoint: RegistryEndpoint | None = None
    credentials: RegistryCredentials = ANONYMOUS

    @classmethod
    def parse(cls, text: str, insecure: Sequence[str]) -> PullThroughRegistry:
        """Parse NAME or NAME=URL. The URL may contain credentials."""
        name, _, url = text.partition("=")
        if not url:
            return cls(name)
        parsed = URL(url)
        auth = (
            RegistryCredentials(username=parsed.user or "", password=parsed.password or "")
            if parsed.user
            else ANONYMOUS
        )
        bare = str(parsed.with_user(None)).rstrip("/")
        endpoint = RegistryEndpoint(bare, True)
        return cls(name, RegistryEndpoint(bare, not is_insecure_registry(endpoint.host, insecure)), auth)


class PullThroughRepository(NamedTuple):
    """Maps a repository of the cluster registry to the upstream repository that it caches."""

    repository: str
    upstream: PullThroughRegistry
    reference: ImageReference


class PullThroughCache:
    """Fetches content from the cached registries. `run()` registers fetched blobs with the cluster until canceled."""

    def __init__(
        self, settings: DaemonSettings, metadata: RegistryMetadataClient, content: RegistryContentStore
    ) -> None:
        self._settings = settings
        self._upstreams = {
            u.name: u
            for u in (PullThroughRegistry.parse(t, settings.insecure_registries) for t in settings.registry_caches)
        }
        self._transport = RegistryTransport(settings, trusted_endpoints=True)
        self._metadata = metadata
        self._content = content
        self.uses = CacheUseReporter(metadata)
        self._locks = KeyedLocks()
        self._fetched_queue: asyncio.Queue[tuple[str, str]] = asyncio.Queue()

    def find(self, repository: str) -> PullThroughRepository | None:
        """Return the cache mapping for a repository, or None for a regular repository."""
        domain, slash, path = repository.partition("/")
        upstream = self._upstreams.get(domain) if slash else None
        if upstream is None:
            return None
        if domain == DEFAULT_DOMAIN and "/" not in path:
            path = f"library/{path}"
        return PullThroughRepository(repository, upstream, ImageReference(domain, path))

    def keep_in_use(self, repository: str, digest: str) -> AbstractContextManager[None]:
        """Protect a cached manifest or blob from eviction during the block. Other repositories need no protection."""
        return self.uses.keep_in_use(repository, digest) if self.find(repository) else nullcontext()

    # -- manifests

    async def get_manifest(
        self, cached: PullThroughRepository, reference: str, stored: Manifest | None
    ) -> Manifest | None:
        """Return the upstream's manifest, or None if not found. If the upstream is down, use the cache or raise Unavailable."""
        if stored is not None and _is_fresh(stored):
            return stored
        if stored is not None and names.is_digest(reference):
            stored = await self._record_use(cached, stored)
            if stored is not None:
                return stored
        try:
            return await self._refresh_manifest(cached, reference, has_fallback=stored is not None)
        except RegistryError as rejection:
            if rejection.status in (401, 403, 404):
                return None
            reason = rejection.text
        except UNREACHABLE_ERRORS as error:
            reason = str(error) or type(error).__name__
        if stored is None:
            raise Unavailable(
                f"upstream registry {cached.upstream.name} is unavailable, and {reference} is not cached: {reason}"
            )
        log.info("upstream registry unavailable, serving cached manifest", registry=cached.upstream.name, reason=reason)
        await self.uses.report(cached.repository, [stored.digest])
        return stored

    async def _record_use(self, cached: PullThroughRepository, stored: Manifest) -> Manifest | None:
        """Record that a pull starts. Return None if the manifest was evicted just before."""
        await self.uses.report(cached.repository, [stored.digest])
        return (await self._metadata.find_manifest(cached.repository, stored.digest)).manifest

    async def _refresh_manifest(self, cached: PullThroughRepository, reference: str, *, has_fallback: bool) -> Manifest:
        timeout = asyncio.timeout(REVALIDATION_TIMEOUT if has_fallback else None)
        async with timeout, self._locks[f"{cached.repository} {reference}"]:
            stored = (await self._metadata.find_manifest(cached.repository, reference)).manifest
            if stored is not None and _is_fresh(stored):
                return stored

            async with self._open_upstream(cached) as repository:
                head = await repository.head_manifest(reference)
                timeout.reschedule(None)
                if head and stored and head.digest == stored.digest:
                    data = await self._content.read(stored.content_digest, stored.size)
                    fetched = FetchedManifest(data, stored.media_type, stored.digest)
                elif head and head.is_shareable:
                    read_blob = partial(self._content.read, head.digest, head.size)
                    fetched = await fetch_shared_manifest(head.digest, head.size, read_blob, repository.fetch_manifest)
                else:
                    fetched = await repository.fetch_manifest(reference)
            return await self._store_manifest(cached, reference, fetched)

    async def _store_manifest(
        self, cached: PullThroughRepository, reference: str, fetched: FetchedManifest
    ) -> Manifest:
        info = manifest_parser.parse_manifest_info(fetched.data, fetched.media_type)
        manifest = Manifest(
            digest=fetched.digest,
            size=len(fetched.data),
            media_type=info.media_type,
            artifact_type=info.artifact_type,
        )
        await self._content.put(fetched.digest, fetched.data)
        await self._metadata.put_manifest(
            PutManifest(
                node_id=self._metadata.node_id,
                repository=cached.repository,
                tags=[] if names.is_digest(reference) else [reference],
                manifest=manifest,
                blobs=[blob for blob in info.blobs if names.is_sha256(blob.digest)],
                children=info.children,
                subject=info.subject,
                allow_missing=True,
            )
        )
        for blob in info.blobs:
            if names.is_sha256(blob.digest) and blob.digest in self._content:  # no download will queue it
                self.record_fetched(cached, blob.digest)
        return manifest

    # -- blobs

    def blob_upstream(self, cached: PullThroughRepository) -> PullThroughUpstream:
        return PullThroughUpstream(self, cached, self._content.replica_upstream())

    def record_fetched(self, cached: PullThroughRepository, digest: str) -> None:
        """Queue a fully fetched blob to be stored permanently."""
        self._fetched_queue.put_nowait((cached.repository, digest))

    async def run(self) -> None:
        while True:
            repository, digest = await self._fetched_queue.get()
            try:
                await self._retain_blob(repository, digest)
            except (ShoalError, OSError) as error:
                log.warning("failed to retain cached blob", digest=digest, reason=str(error))

    async def _retain_blob(self, repository: str, digest: str) -> None:
        await self._content.peers.wait_for_download(digest)
        blob = (await self._metadata.find_blob(repository, digest)).blob
        if blob is not None and digest in self._content:
            await self._content.fetch_and_retain(digest, blob.size)
            await self._metadata.put_blob(repository, blob)

    @asynccontextmanager
    async def _open_upstream(self, cached: PullThroughRepository) -> AsyncIterator[RegistryRepositoryClient]:
        upstream, reference = cached.upstream, cached.reference
        endpoints = [upstream.endpoint] if upstream.endpoint else registry_endpoints(reference.domain, self._settings)
        async with open_registry_repository(
            self._transport, reference, upstream.credentials, endpoints=endpoints
        ) as repository:
            yield repository

    @asynccontextmanager
    async def stream_blob(self, cached: PullThroughRepository, digest: str, offset: int) -> AsyncIterator[BlobStream]:
        headers = {"Range": f"bytes={offset}-"} if offset else {}
        async with (
            self._open_upstream(cached) as repository,
            await repository.send("GET", f"{repository.base_url}/blobs/{digest}", headers=headers) as response,
        ):
            yield BlobStream(offset if response.status == 206 else 0, BatchedBodyReader(response))
        self.record_fetched(cached, digest)


class PullThroughUpstream:
    """Implements `BlobUpstream` for one blob: it tries the nodes that hold a replica, then the upstream registry."""

    def __init__(self, caches: PullThroughCache, cached: PullThroughRepository, holders: ReplicaBlobUpstream) -> None:
        self._caches = caches
        self._cached = cached
        self._holders = holders
        self._attempts = RegistryRetryState(cached.upstream.name)
        self._use_replicas = True

    @asynccontextmanager
    async def open(self, digest: str, offset: int) -> AsyncIterator[BlobStream]:
        if self._use_replicas:
            async with self._holders.open(digest, offset) as stream:
                yield stream
        else:
            async with self._caches.stream_blob(self._cached, digest, offset) as stream:
                yield stream

    async def handle_failure(self, error: Exception, *, progressed: bool) -> None:
        if self._use_replicas:
            try:
                await self._holders.handle_failure(error, progressed=progressed)
            except NotFound:
                self._use_replicas = False
            return
        if progressed:
            self._attempts.record_progress()
        await self._attempts.wait_or_raise(error)


def _is_fresh(manifest: Manifest) -> bool:
    return manifest.at is not None and not is_due(manifest.at.timestamp(), TAG_TTL, datetime.now(UTC).timestamp())
