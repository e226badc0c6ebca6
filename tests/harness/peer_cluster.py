"""Runs image stores that share blobs over real peer ports, with the managers' blob index."""

import asyncio
import hashlib
import os
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Any, cast

import aiohttp
from aiohttp import web

from common.auth import grants
from common.errors import Unavailable
from common.identity.tls import PeerIdentity
from common.protocol import wire
from manager.dispatcher.p2p.index import BlobLocationIndex
from tests.harness.identities import FakeMembership, RootIssuer
from tests.harness.image_store import image_store
from tests.harness.serving import background_tasks
from tests.harness.wait import eventually
from worker.images.p2p.inventory import raw_digest
from worker.images.p2p.partial_blob import BlobStream
from worker.images.p2p.server import BlobServer
from worker.images.p2p.sharing import PeerBlobSharing
from worker.images.p2p.source import BlobRequest
from worker.images.store import LocalImageStore
from worker.membership.membership import NodeMembership
from worker.peers.client import PeerClient
from worker.peers.server import PeerRoute, PeerServer

CLUSTER_KEY = bytes(32)
DATA = os.urandom(900_000)
DIGEST = "sha256:" + hashlib.sha256(DATA).hexdigest()
PUBLIC = BlobRequest(DIGEST, authorized=True, public=True)
PRIVATE = BlobRequest(DIGEST, authorized=True)


class FakeUpstream:
    """A fake upstream that stalls at offset `open_to` until it is released, and raises an error if `fails` is set."""

    def __init__(self, data: bytes = DATA, *, open_to: int = len(DATA), fails: bool = False) -> None:
        self.data = data
        self.open_to = open_to
        self.fails = fails
        self.opened = 0
        self._resumed = asyncio.Event()

    def release(self) -> None:
        self.open_to = len(self.data)
        self._resumed.set()

    def fail(self) -> None:
        self.fails = True
        self._resumed.set()

    @asynccontextmanager
    async def open(self, digest: str, offset: int) -> AsyncIterator[BlobStream]:
        self.opened += 1
        yield BlobStream(offset, self._chunks(offset))

    async def _chunks(self, offset: int) -> AsyncIterator[bytes]:
        while offset < len(self.data):
            if self.fails:
                raise aiohttp.ClientPayloadError("broken")
            if offset >= self.open_to:
                await self._resumed.wait()
                continue
            yield self.data[offset : offset + 50_000]
            offset += 50_000

    async def handle_failure(self, error: Exception, *, progressed: bool) -> None:
        raise Unavailable("the upstream is unavailable")


class PeerNode:
    def __init__(
        self, store: LocalImageStore, sharing: PeerBlobSharing, server: PeerServer, member: FakeMembership
    ) -> None:
        self.id = member.identity.node_id
        self.store = store
        self.sharing = sharing
        self.server = server
        self.member, self.tls = member, member.tls

    async def fetch_blob(
        self, upstream: FakeUpstream | None = None, blob: BlobRequest = PUBLIC, size: int | None = len(DATA)
    ) -> bytes:
        with self.store.components.pins.pin_scope() as pins:
            return (await self.sharing.ensure_blob(pins, blob, size, upstream)).read_bytes()

    def has_blob(self) -> bool:
        return DIGEST in self.store.components.blobs

    def bytes_done(self) -> int:
        partial = self.sharing.downloads.get(DIGEST)
        return partial.bytes_done if partial is not None else 0


async def _container_handler(_: web.Request) -> web.Response:
    return web.Response(text="reached")


async def _greeting_handler(request: web.Request, peer: PeerIdentity) -> web.Response:
    return web.Response(text=f"{await request.text()}, {peer.node_id}")


class PeerCluster:
    """A set of nodes and the blob index that responds to their requests as a manager would."""

    def __init__(self) -> None:
        self.root = RootIssuer()
        self.nodes: dict[str, PeerNode] = {}
        self.address_overrides: dict[str, str] = {}  # overrides the advertised address, by node
        self.index = BlobLocationIndex(lambda node: node in self.nodes)
        self.stack = AsyncExitStack()

    async def add_node(self, name: str) -> PeerNode:
        store = await self.stack.enter_async_context(image_store())
        member = FakeMembership(self.root, name)
        server = PeerServer(0, cast(NodeMembership, member))
        sharing = PeerBlobSharing(store.components, PeerClient(cast(NodeMembership, member)), server)
        node = self.nodes[name] = PeerNode(store, sharing, server, member)
        routes = [
            *BlobServer(
                store.components.blobs, sharing.downloads, sharing.provenance, lambda: server.grant_key
            ).routes(),
            server.tunnel_route(_container_handler),
            PeerRoute("POST", "/shoal/v1/greeting", _greeting_handler),
        ]
        await self.start_task(server.run(routes))
        await eventually(lambda: bool(server.address))
        server.apply_update(self.membership(name))
        await self.start_task(
            sharing.locator.report_blobs_to_manager(lambda message: self._handle_message(node, message))
        )
        await eventually(lambda: sharing.locator.connected)
        return node

    async def start_task(self, work: Any) -> None:
        await self.stack.enter_async_context(background_tasks(work))

    def membership(self, name: str, *removed: str) -> wire.MembershipUpdate:
        key = grants.derive_grant_key(CLUSTER_KEY, name)
        return wire.MembershipUpdate(role="worker", grant_key=key, removed=[*removed])

    def grant(self, holder: str, requester: str, *, authorized: bool = True, digest: bytes = raw_digest(DIGEST)) -> str:
        key = grants.derive_grant_key(CLUSTER_KEY, holder)
        return grants.issue_blob_grant(key, requester, digest, allow_private=authorized, now=time.time())

    async def _handle_message(self, node: PeerNode, message: wire.Message) -> None:
        if isinstance(message, wire.BlobInventory):
            for digest in message.lost:
                self.index.remove_holder(node.id, digest)
            for public, digests in ((True, message.public), (False, message.private)):
                for digest in digests:
                    self.index.add_holder(node.id, digest, public=public)
        if isinstance(message, wire.BlobSourceRequest):
            node.sharing.locator.receive(self._choose_source(node, message))

    def _choose_source(self, node: PeerNode, source_request: wire.BlobSourceRequest) -> wire.BlobSourceReply:
        choice = self.index.choose_source(
            node.id,
            source_request.digest,
            0.0,
            proved=source_request.authorized,
            public=source_request.public,
            avoid=source_request.avoid,
            upstream=source_request.upstream,
            joins=source_request.joins,
        )
        if not choice.node:
            return wire.BlobSourceReply(id=source_request.id, upstream=choice.upstream)
        address = self.address_overrides.get(choice.node) or self.nodes[choice.node].server.address
        grant = self.grant(choice.node, node.id, authorized=source_request.authorized, digest=source_request.digest)
        return wire.BlobSourceReply(id=source_request.id, node_id=choice.node, address=address, grant=grant)

    async def wait_until_indexed(self, node: PeerNode) -> None:
        """Wait until the index lists `node` as a holder of the blob."""
        await eventually(lambda: node.id in self.index.holders(raw_digest(DIGEST)))
