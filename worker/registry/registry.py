"""The registry of one node, put together: what it serves, what it keeps for the cluster, and what goes on by itself."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping

from aiohttp import web
from aiohttp.typedefs import Middleware

from common.lasting import supervise
from common.registry import Blob
from common.registry_address import is_local_registry
from common.settings import Settings
from common.wire import BlobAssignment
from worker.images.parts import ImageComponents
from worker.membership.users import UserAuthenticator
from worker.registry.base import PeerBlobs, RegistryManagerClient
from worker.registry.blobs import BlobEndpoints
from worker.registry.caches import PullThroughCache
from worker.registry.content import RegistryContent
from worker.registry.directory import RegistryMetadata
from worker.registry.holdings import RetainedBlobs
from worker.registry.keeper import BlobReplicator
from worker.registry.listings import ListingEndpoints
from worker.registry.manifests import ManifestEndpoints
from worker.registry.pushing import UploadEndpoints
from worker.registry.server import serve_registry
from worker.registry.uploads import UploadStore
from worker.sharing.supply import Upstream


class Registry:
    """Made before the image store starts, which asks what it keeps. `run()` until cancelled."""

    def __init__(
        self, settings: Settings, parts: ImageComponents, managers: RegistryManagerClient, peers: PeerBlobs
    ) -> None:
        self._settings = settings
        self._retained = holdings = RetainedBlobs(settings.root)
        parts.garbage.blob_root_providers.append(holdings.digests)
        self.metadata = RegistryMetadata(managers)
        self._content = RegistryContent(parts, holdings, peers, self.metadata)
        self._uploads = UploadStore(settings.root)
        self._caches = PullThroughCache(settings, self.metadata, self._content)
        self._replicator = BlobReplicator(self.metadata, self._content, holdings, parts)

    def routes(self) -> list[web.RouteDef]:
        """The distribution API."""
        return [
            *ListingEndpoints(self.metadata, self._content).routes(),
            *UploadEndpoints(self.metadata, self._content, self._uploads, self._caches).routes(),
            *BlobEndpoints(self.metadata, self._content, self._caches).routes(),
            *ManifestEndpoints(self.metadata, self._content, self._caches).routes(),
        ]

    def serves_domain(self, domain: str) -> bool:
        """Whether that is what this node's users call it."""
        return is_local_registry(domain, self._settings.registry)

    def upstream(self, repository: str) -> Upstream:
        """Where a repository's blobs come from that no node is known to have by chance."""
        cached = self._caches.find(repository)
        return self._caches.blob_upstream(cached) if cached else self._content.replica_upstream()

    async def add_local_blob(self, repository: str, digest: str, size: int) -> bool:
        """A blob that the node's own engine has, and the caller pins, is in the repository from now on."""
        if self._caches.find(repository) is not None:
            return False
        await self._content.retain(digest, size)
        await self.metadata.put_blob(repository, Blob(digest=digest, size=size))
        return True

    async def has_blob(self, digest: str) -> bool:
        return digest in self._retained or bool(await self.metadata.find_sources(digest))

    def set_desired(self, holds: Mapping[str, BlobAssignment]) -> None:
        """What the managers want this node to keep, all of it."""
        self._replicator.set_desired(holds)

    async def run(self, notes: Iterable[Middleware], users: UserAuthenticator) -> None:
        """Serve on the addresses of the settings, and keep what is to be kept. `notes` hear of each request; `users` may use it beside
        the accounts of the settings."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self.run_background_tasks(), name="registry's upkeep")
            group.create_task(serve_registry(self.routes(), self._settings, notes, users), name="registry")

    async def run_background_tasks(self) -> None:
        async with asyncio.TaskGroup() as group:
            for name, work in (
                ("registry's copies", self._replicator.run),
                ("old uploads", self._uploads.expire_periodically),
                ("registry's caches", self._caches.run),
            ):
                group.create_task(supervise(name, work), name=name)
