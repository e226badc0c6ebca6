"""Reads and writes the registry's metadata on the managers. Nothing is cached, so every node sees changes immediately."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TypeVar

import msgspec

from common.protocol import registry_api
from common.protocol.registry_api import (
    Blob,
    FoundBlob,
    FoundManifest,
    MissingDigests,
    PutManifest,
    Referrers,
    RegistryDeleteResult,
    RegistryNameList,
)
from common.protocol.wire import BlobSourceReply
from worker.images.registry.base import RegistryManagerClient

T = TypeVar("T")


class RegistryMetadataClient:
    """Wraps each manager call with its response type. Every method raises Unavailable if no manager is reachable."""

    def __init__(self, managers: RegistryManagerClient) -> None:
        self._managers = managers

    @property
    def node_id(self) -> str:
        return self._managers.node_id

    async def find_manifest(self, repository: str, reference: str) -> FoundManifest:
        request = registry_api.FindManifest(repository=repository, reference=reference)
        return await self._call(registry_api.FIND_MANIFEST, request, FoundManifest)

    async def has_builds(self, repository: str) -> bool:
        """Return whether the repository has an image that a deploy built."""
        return (await self.find_manifest(repository, "")).has_builds

    async def find_blob(self, repository: str, digest: str) -> FoundBlob:
        request = registry_api.FindBlob(repository=repository, digest=digest)
        return await self._call(registry_api.FIND_BLOB, request, FoundBlob)

    async def put_manifest(self, request: PutManifest) -> Sequence[str]:
        """Store a manifest. If the repository lacks any referenced digests, store nothing and return those digests."""
        return (await self._call(registry_api.PUT_MANIFEST, request, MissingDigests)).digests

    async def put_blob(self, repository: str, blob: Blob) -> None:
        request = registry_api.PutBlob(node_id=self.node_id, repository=repository, blob=blob)
        await self._call(registry_api.PUT_BLOB, request, type(None))

    async def mount_blob(self, repository: str, digest: str, source: str) -> Blob | None:
        request = registry_api.MountBlob(repository=repository, digest=digest, source=source)
        return await self._call(registry_api.MOUNT, request, Blob | None)  # type: ignore[arg-type]

    async def delete(self, repository: str, reference: str, *, blob: bool = False) -> RegistryDeleteResult:
        request = registry_api.RegistryDeleteRequest(repository=repository, reference=reference, blob=blob)
        return await self._call(registry_api.DELETE, request, RegistryDeleteResult)

    async def list_tags_or_repositories(self, page: registry_api.RegistryListRequest) -> RegistryNameList:
        """Return a page of the repository's tags, or a page of repositories if `page.repository` is empty."""
        return await self._call(
            registry_api.TAGS if page.repository else registry_api.REPOSITORIES, page, RegistryNameList
        )

    async def find_referrers(self, request: registry_api.FindReferrers) -> Referrers:
        return await self._call(registry_api.REFERRERS, request, Referrers)

    async def under_replicated(self, digests: Sequence[str]) -> Sequence[str]:
        """Return the digests with fewer replicas than desired. The desired count is capped by the available nodes."""
        return (
            await self._call(
                registry_api.CHECK_REPLICATION,
                registry_api.CheckBlobReplication(digests=[*digests]),
                registry_api.BlobReplicationStatus,
            )
        ).waiting

    async def report_stored_blobs(self, digests: Sequence[str]) -> None:
        await self._call(
            registry_api.REPORT_HELD,
            registry_api.StoredBlobsReport(node_id=self.node_id, digests=[*digests]),
            type(None),
        )

    async def report_cache_use(self, repository: str, digests: Sequence[str]) -> None:
        report = registry_api.CacheUseReport(repository=repository, digests=[*digests])
        await self._call(registry_api.REPORT_CACHE_USE, report, type(None))

    async def evict_cached_images(self, candidates: Sequence[Blob], missing_bytes: int) -> Sequence[str]:
        """Drop cached images to free some of the candidates, and return the digests of those."""
        request = registry_api.EvictCachedImages(candidates=[*candidates], missing_bytes=missing_bytes)
        return (await self._call(registry_api.EVICT_CACHED_IMAGES, request, registry_api.EvictedContent)).digests

    async def find_sources(self, digest: str) -> Sequence[BlobSourceReply]:
        """Return the reachable nodes that hold this blob."""
        request = registry_api.FindBlobSources(node_id=self.node_id, digest=digest)
        return (await self._call(registry_api.FIND_SOURCES, request, registry_api.BlobSources)).sources

    async def find_accepted_digest(self, task_id: str, image: str) -> str:
        request = registry_api.TaskImageRequest(node_id=self.node_id, task_id=task_id, image=image)
        return (await self._call(registry_api.FIND_ACCEPTED_IMAGE, request, registry_api.AcceptedDigest)).digest

    async def put_accepted_image(self, task_id: str, image: str, digest: str) -> None:
        request = registry_api.PutAcceptedImage(node_id=self.node_id, task_id=task_id, image=image, digest=digest)
        await self._call(registry_api.PUT_ACCEPTED_IMAGE, request, type(None))

    async def usage(self) -> registry_api.RegistryUsage:
        return await self._call(registry_api.USAGE, registry_api.RegistryMessage(), registry_api.RegistryUsage)

    async def collect_garbage(self, request: registry_api.CollectGarbage) -> registry_api.GarbageCollectionResult:
        return await self._call(registry_api.COLLECT, request, registry_api.GarbageCollectionResult)

    async def configure(self, request: registry_api.RegistryConfigRequest) -> None:
        await self._call(registry_api.CONFIGURE, request, type(None))

    async def _call(self, path: str, body: msgspec.Struct, kind: type[T]) -> T:
        return msgspec.json.decode(await self._managers.call(path, body), type=kind)
