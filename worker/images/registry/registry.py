"""Wires together a node's registry: its endpoints, blob replication and background tasks."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable

from aiohttp import web
from aiohttp.typedefs import Middleware

from common.aio.supervise import supervise
from common.net.registry_address import is_local_registry
from common.protocol.registry_api import Blob
from common.protocol.wire import Assignments
from common.settings import Settings
from worker.images.components import ImageComponents
from worker.images.p2p.source import Upstream
from worker.images.registry.base import PeerBlobs, RegistryManagerClient
from worker.images.registry.blobs import BlobEndpoints
from worker.images.registry.content import RegistryContent
from worker.images.registry.listings import ListingEndpoints
from worker.images.registry.manifests import ManifestEndpoints
from worker.images.registry.metadata import RegistryMetadata
from worker.images.registry.pull_through import PullThroughCache
from worker.images.registry.replicator import BlobReplicator
from worker.images.registry.retention import RetainedBlobs
from worker.images.registry.server import serve_registry
from worker.images.registry.upload_endpoints import UploadEndpoints
from worker.images.registry.uploads import UploadStore
from worker.membership.authenticator import UserAuthenticator


class Registry:
    """Serves the cluster registry. Create it before the image store starts, so that the first garbage collection keeps its blobs."""

    def __init__(
        self, settings: Settings, parts: ImageComponents, managers: RegistryManagerClient, peers: PeerBlobs
    ) -> None:
        self._settings = settings
        self._retained = retained = RetainedBlobs(settings.root)
        parts.garbage.blob_root_providers.append(retained.digests)
        self.metadata = RegistryMetadata(managers)
        self._content = RegistryContent(parts, retained, peers, self.metadata)
        self._uploads = UploadStore(settings.root)
        self._caches = PullThroughCache(settings, self.metadata, self._content)
        self._replicator = BlobReplicator(self.metadata, self._content, retained, parts)

    def routes(self) -> list[web.RouteDef]:
        return [
            *ListingEndpoints(self.metadata, self._content).routes(),
            *UploadEndpoints(self.metadata, self._content, self._uploads, self._caches).routes(),
            *BlobEndpoints(self.metadata, self._content, self._caches).routes(),
            *ManifestEndpoints(self.metadata, self._content, self._caches).routes(),
        ]

    def serves_domain(self, domain: str) -> bool:
        return is_local_registry(domain, self._settings.registry)

    def upstream(self, repository: str) -> Upstream:
        """Return the source of a repository's blobs that no node has in its shared cache."""
        cached = self._caches.find(repository)
        return self._caches.blob_upstream(cached) if cached else self._content.replica_upstream()

    async def add_local_blob(self, repository: str, digest: str, size: int) -> bool:
        """Add a blob from the local image store, pinned by the caller, to a repository. Return False for a pull-through cache."""
        if self._caches.find(repository) is not None:
            return False
        await self._content.retain(digest, size)
        await self.metadata.put_blob(repository, Blob(digest=digest, size=size))
        return True

    async def has_blob(self, digest: str) -> bool:
        return digest in self._retained or bool(await self.metadata.find_sources(digest))

    def set_desired(self, assignments: Assignments, *, confirmed: bool) -> None:
        if confirmed:
            self._replicator.set_desired(assignments.holds)

    async def run(self, notes: Iterable[Middleware], users: UserAuthenticator) -> None:
        """Serve the configured addresses and run the background tasks until canceled.

        The `observers` middlewares see every request. The cluster's `users` are accepted in addition to the htpasswd file.
        """
        async with asyncio.TaskGroup() as group:
            group.create_task(self.run_background_tasks(), name="registry maintenance")
            group.create_task(serve_registry(self.routes(), self._settings, notes, users), name="registry")

    async def run_background_tasks(self) -> None:
        async with asyncio.TaskGroup() as group:
            for name, work in (
                ("registry replication", self._replicator.run),
                ("registry upload cleanup", self._uploads.expire_periodically),
                ("registry pull-through cache", self._caches.run),
            ):
                group.create_task(supervise(name, work), name=name)
