"""Wires together this node's side of blob sharing: the peer port, reports to the managers and downloads from other nodes."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import structlog

from common.aio.supervise import supervise
from common.aio.timeouts import wait_event
from common.api.http import Handler
from common.errors import NotFound, ShoalError
from common.protocol.wire import BlobSourceReply
from common.settings import Settings
from worker.images.components import ImageComponents
from worker.images.layers import DigestMismatch
from worker.images.p2p.downloads import ActiveDownloads
from worker.images.p2p.inventory import BlobInventory
from worker.images.p2p.locator import BlobLocator
from worker.images.p2p.partial_blob import CONNECTION_ERRORS, BlobStream, PartialBlob
from worker.images.p2p.peers import PeerClient
from worker.images.p2p.server import PeerRoute, PeerServer
from worker.images.p2p.source import BlobRequest, ClusterBlobSource, PeerQuarantine, Upstream
from worker.images.pins import PinSet
from worker.membership.addresses import join_host_port, split_host_port
from worker.membership.membership import Membership

CACHE_TRIM_INTERVAL = 60.0  # seconds between checks of the cache size
ADDRESS_WAIT_TIMEOUT = 2.0  # seconds that a session waits for the peer port
LISTEN_RETRY_DELAY = 5.0  # seconds

log = structlog.get_logger()


class BlobSharing:
    """Shares blobs with other nodes. `run()` serves them while this node is in a cluster, at `address` (empty if not listening)."""

    def __init__(self, settings: Settings, parts: ImageComponents, membership: Membership | None = None) -> None:
        self._settings = settings
        self._components = parts
        self._membership = membership
        self._quarantine = PeerQuarantine()
        self.downloads = ActiveDownloads(parts.layout)
        self.locator = BlobLocator(BlobInventory(parts.layout, self.downloads))
        self.peers = PeerClient(self._ssl_context)
        self.address = ""
        self._address_known = asyncio.Event()  # set once `address` is final for this membership

    @property
    def connected(self) -> bool:
        """Return whether this node serves peers and can query a manager for blob sources."""
        return bool(self.address) and self.locator.connected

    def blob_source(self, request: BlobRequest, upstream: Upstream | None = None) -> ClusterBlobSource:
        """Use the returned source inside `peers.use()`."""
        return ClusterBlobSource(request, self.locator, self.peers, self._quarantine, upstream)

    async def ensure_blob(
        self, pins: PinSet, request: BlobRequest, size: int | None = None, upstream: Upstream | None = None
    ) -> Path:
        """Return the path of a verified blob, pinned in `pins`, fetching it if necessary.

        If `size` is unknown, only nodes with the complete blob are queried for it. Raises NotFound if neither a node nor
        `upstream` has it.
        """
        pins.add(request.digest)
        path = self._components.blobs.path(request.digest)
        async with self.downloads.locks[request.digest], self.peers.use():
            if request.digest not in self._components.blobs:
                size = await self._query_size(request) if size is None else size
                await self._fetch(pins, request, size, self.blob_source(request, upstream))
        if request.public:
            self._components.blobs.mark_public([request.digest])
        if request.cached:
            self._components.blobs.mark_cached(request.digest)
        self._components.blobs.touch(request.digest)
        self.locator.schedule_report()
        return path

    @asynccontextmanager
    async def open(self, source: BlobSourceReply, digest: str, offset: int) -> AsyncIterator[BlobStream]:
        """Stream a blob from a node that is known to hold it, starting at `offset`."""
        async with self.peers.use(), self.peers.open_blob(source, digest, offset) as (stream, _):
            yield stream

    def active_download(self, digest: str) -> PartialBlob | None:
        return self.downloads.get(digest)

    async def wait_for_download(self, digest: str) -> None:
        async with self.downloads.locks[digest]:
            return

    def announce_blobs(self) -> None:
        """Report new blobs to the managers without waiting for the next interval."""
        self.locator.schedule_report()

    async def _fetch(self, pins: PinSet, request: BlobRequest, size: int, source: ClusterBlobSource) -> None:
        with self.downloads.register(request.digest, size, public=request.public) as blob:
            while True:
                try:
                    await blob.fetch(source)
                    if await blob.matches_digest():
                        await self._components.blobs.adopt(pins, blob.path, request.digest)
                        return
                    if not (source.record_mismatch() or blob.resumed):
                        blob.path.unlink(missing_ok=True)
                        raise DigestMismatch(
                            f"blob verification failed for digest {request.digest}: the content does not match"
                        )
                    blob.restart()
                except BaseException:
                    self.locator.report_abandoned(request.digest)
                    raise

    async def _query_size(self, request: BlobRequest) -> int:
        for _ in range(3):
            source = await self.locator.find_source(
                request.digest, authorized=request.authorized, upstream=False, seed=False
            )
            if not source.node_id:
                break
            with suppress(ShoalError, *CONNECTION_ERRORS):
                return (await self.peers.blob_progress(source, request.digest))[1]
        raise NotFound(f"blob {request.digest} is not available from any other node")

    def _ssl_context(self) -> ssl.SSLContext | None:
        tls = self._membership.tls if self._membership is not None else None
        return tls.nodes if tls is not None else None

    # -- serving

    async def wait_for_address(self) -> None:
        """Wait briefly until `address` is known, so that it is included when the node registers with the managers."""
        await wait_event(ADDRESS_WAIT_TIMEOUT, self._address_known)

    async def run(self, containers: Handler, routes: Sequence[PeerRoute] = ()) -> None:
        """Serve other nodes and trim the blob cache until canceled. `containers` handles managers' requests for task containers."""
        async with asyncio.TaskGroup() as group:
            group.create_task(
                supervise("blob cache trimming", self._trim_cache_periodically), name="blob cache trimming"
            )
            group.create_task(self._serve_forever(containers, routes), name="peer port")

    async def _trim_cache_periodically(self) -> None:
        while True:
            await asyncio.sleep(CACHE_TRIM_INTERVAL)
            await self._components.garbage.trim()

    async def _serve_forever(self, containers: Handler, routes: Sequence[PeerRoute]) -> None:
        """Serve on the node's advertised address, rebinding whenever it changes."""
        member = self._membership
        assert member is not None
        server = PeerServer(self._components.blobs, self.downloads, self.locator, containers, routes)
        while True:
            switched = asyncio.ensure_future(member.wait_for_identity_switch())
            try:
                await self._serve(server, member, switched)
            except OSError as error:
                log.error("failed to listen on peer port", error=str(error))
                self._address_known.set()
                await asyncio.sleep(LISTEN_RETRY_DELAY)
            finally:
                self.address = ""
                self._address_known.clear()
                switched.cancel()

    async def _serve(self, server: PeerServer, member: Membership, switched: asyncio.Future[object]) -> None:
        tls, identity = member.tls, member.identity
        if tls is None or member.is_standalone:
            self._address_known.set()
            await switched
            return
        host, _ = split_host_port(identity.advertise)
        async with server.serve(host, self._settings.peers_port, tls, identity.cluster_id) as port:
            self.address = join_host_port(host, port)
            self._address_known.set()
            log.info("serving blobs to other nodes", address=self.address)
            await switched
