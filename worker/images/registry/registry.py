"""Wires together a node's registry: its endpoints, blob replication and background tasks."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager

from aiohttp import web
from aiohttp.typedefs import Middleware

from common.aio.supervise import run_with_restarts
from common.net.registry_address import is_local_registry
from common.protocol.registry_api import Blob
from common.protocol.wire import Assignments
from common.settings import DaemonSettings
from worker.images.components import ImageStoreComponents
from worker.images.p2p.source import BlobUpstream
from worker.images.registry.base import PeerBlobs, RegistryManagerClient
from worker.images.registry.blobs import RegistryBlobEndpoints
from worker.images.registry.cache_evictor import CacheEvictor
from worker.images.registry.content import RegistryContentStore
from worker.images.registry.listings import RegistryListingEndpoints
from worker.images.registry.local_accounts import restrict_local_accounts
from worker.images.registry.loopback import is_port_assigned
from worker.images.registry.manifests import RegistryManifestEndpoints
from worker.images.registry.metadata import RegistryMetadataClient
from worker.images.registry.pull_through import PullThroughCache
from worker.images.registry.replicator import BlobReplicator
from worker.images.registry.server import serve_registry
from worker.images.registry.upload_endpoints import BlobUploadEndpoints
from worker.images.registry.uploads import BlobUploadStore
from worker.membership.authenticator import UserAuthenticator
from worker.network.services.registry_sockets import RegistrySockets


class ClusterRegistryServer:
    """Serves the cluster registry."""

    def __init__(
        self,
        settings: DaemonSettings,
        components: ImageStoreComponents,
        managers: RegistryManagerClient,
        peers: PeerBlobs,
        count_sessions: Callable[[], int],
    ) -> None:
        self._settings = settings
        self._retained = retained = components.garbage.retained
        self.metadata = RegistryMetadataClient(managers)
        self.content = RegistryContentStore(components, retained, peers, self.metadata)
        self._uploads = BlobUploadStore(settings.root)
        self._caches = PullThroughCache(settings, self.metadata, self.content)
        self._replicator = BlobReplicator(self.metadata, self.content, retained, components, count_sessions)
        self.cache_evictor = CacheEvictor(self.metadata, self._replicator, components.garbage)
        self._assignments = Assignments()

    def routes(self) -> list[web.RouteDef]:
        return [
            *RegistryListingEndpoints(self.metadata, self.content).routes(),
            *BlobUploadEndpoints(self.metadata, self.content, self._uploads, self._caches).routes(),
            *RegistryBlobEndpoints(self.metadata, self.content, self._caches).routes(),
            *RegistryManifestEndpoints(self.metadata, self.content, self._caches).routes(),
        ]

    def serves_domain(self, domain: str) -> bool:
        return is_local_registry(domain, self._settings.registry)

    def blob_upstream(self, repository: str) -> BlobUpstream:
        """Return the source to use for a repository's blob if no node has the blob in its shared cache."""
        cached = self._caches.find(repository)
        return self._caches.blob_upstream(cached) if cached else self.content.replica_upstream()

    def keep_in_use(self, repository: str, digest: str) -> AbstractContextManager[None]:
        return self._caches.keep_in_use(repository, digest)

    async def add_local_blob(self, repository: str, digest: str, size: int) -> bool:
        """Add a local blob to a repository. The caller must pin the blob. Return False for a pull-through cache."""
        if self._caches.find(repository) is not None:
            return False
        await self.content.fetch_and_retain(digest, size)
        await self.metadata.put_blob(repository, Blob(digest=digest, size=size))
        return True

    async def has_blob(self, digest: str) -> bool:
        return digest in self._retained or bool(await self.metadata.find_sources(digest))

    async def has_repository_blob(self, repository: str, digest: str) -> bool:
        found = await self.metadata.find_blob(repository, digest)
        return found.blob is not None

    def set_desired(self, assignments: Assignments, *, confirmed: bool) -> None:
        self._assignments = assignments
        if confirmed:
            self._replicator.set_desired(assignments.holds)

    async def run(self, notes: Iterable[Middleware], users: UserAuthenticator, sockets: RegistrySockets) -> None:
        """Serve the configured addresses and run the background tasks until canceled.

        The `notes` middlewares see every request. The cluster's `users` are accepted in addition to the htpasswd file.
        """
        async with asyncio.TaskGroup() as group:
            group.create_task(self.run_background_tasks(), name="registry maintenance")
            checks = [restrict_local_accounts(self._settings.group, self.metadata.has_builds)]
            server = serve_registry(
                self.routes(), self._settings, notes, users, sockets, self._is_port_assigned, checks
            )
            group.create_task(server, name="registry")

    def _is_port_assigned(self, port: int) -> bool:
        return is_port_assigned(self._assignments, port)

    async def run_background_tasks(self) -> None:
        async with asyncio.TaskGroup() as group:
            for name, work in (
                ("registry replication", self._replicator.run),
                ("registry upload cleanup", self._uploads.expire_periodically),
                ("registry pull-through cache", self._caches.run),
                ("registry cache use reports", self._caches.uses.run),
            ):
                group.create_task(run_with_restarts(name, work), name=name)
