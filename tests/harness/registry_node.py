"""Runs the cluster registry without daemons.

Real registries listen on loopback, backed by per-node content stores and one manager store with all control loops. Nodes transfer
blobs by reading each other's directories.
"""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import AsyncIterator, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

import msgspec
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer
from msgspec.structs import replace

from common.errors import InvalidArgument, NotFound, ShoalError, Unavailable, error_from_status
from common.model import Node, NodeStatus, RegistryContent
from common.protocol.wire import BlobSourceReply
from common.settings import DaemonSettings
from manager.api.images.registry import RegistryApi as Endpoints
from manager.api.server import create_local_app
from manager.context import Context
from manager.controllers.members import StandaloneConsensusGroup
from manager.dispatcher.dispatcher import Dispatcher
from manager.dispatcher.node_assignments import NodeAssignments
from manager.dispatcher.subscriptions import SubscriptionIndex
from manager.loops.all import create_control_loops
from manager.loops.driver import ControlLoopDriver
from manager.state.bootstrap import bootstrap_changes, new_manager_node
from manager.state.vault import Vault
from manager.store.base import PutObject
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import StateStore, open_store
from tests.harness.serving import background_tasks
from worker.host.events import EventBus
from worker.host.registry_errors import RegistryError
from worker.images.config import digest_of
from worker.images.p2p.partial_blob import CONNECTION_ERRORS, BlobStream
from worker.images.p2p.source import BlobRequest, BlobUpstream
from worker.images.pins import GcPinSet
from worker.images.registry.registry import ClusterRegistryServer
from worker.images.registry.server import app_runner
from worker.images.registry.server import create_registry_app as registry_application
from worker.images.store import LocalImageStore


class FakeManagerClient:
    """Replaces the manager client of worker/api/images/registry_admin.py for one node. While `unreachable` is set, every request fails."""

    def __init__(self, node_id: str, client: TestClient[Any, Any]) -> None:
        self.node_id = node_id
        self.unreachable = False
        self._client = client

    async def call(self, path: str, body: msgspec.Struct) -> bytes:
        if self.unreachable:
            raise Unavailable("no manager is reachable")
        headers = {"Content-Type": "application/json"}
        async with self._client.post(path, data=msgspec.json.encode(body), headers=headers) as response:
            data = await response.read()
        if response.status >= 400:
            raise error_from_status(response.status, msgspec.json.decode(data)["message"])
        return data


class RegistryNode:
    """Holds one node's registry, which listens at `url`."""

    def __init__(
        self,
        node_id: str,
        root: Path,
        client: TestClient[Any, Any],
        others: dict[str, RegistryNode],
        caches: Sequence[str] = (),
    ) -> None:
        self.managers = FakeManagerClient(node_id, client)
        self.settings = DaemonSettings(root=root, state=root / "state", registry_caches=[*caches])
        self.components = LocalImageStore(self.settings, EventBus()).components
        self.components.layout.create_directories()
        self.sessions = 1
        self.registry = ClusterRegistryServer(
            self.settings, self.components, self.managers, self, lambda: self.sessions
        )
        self.up = True
        self.url = ""
        self._others = others

    async def wait_for_download(self, digest: str) -> None:
        pass

    def announce_blobs(self) -> None:
        pass

    def open(self, source: BlobSourceReply, digest: str, offset: int) -> AbstractAsyncContextManager[BlobStream]:
        raise NotImplementedError("`ensure_blob` reads from the other nodes directly")

    async def ensure_blob(
        self, hold: GcPinSet, want: BlobRequest, size: int | None = None, upstream: BlobUpstream | None = None
    ) -> Path:
        digest, target = want.digest, self.components.blobs.path(want.digest)
        for other in self._others.values():
            if other is not self and other.up and digest in other.components.blobs:
                assert other.components.blobs.path(digest).stat().st_size == size
                shutil.copy(other.components.blobs.path(digest), target.with_suffix(".new"))
                return target.with_suffix(".new").rename(target)
        if upstream is None:
            raise NotFound(f"no node has {digest}")
        data = await _download_blob(upstream, digest)
        if digest_of(data) != digest:
            raise InvalidArgument(f"the upstream's content does not match {digest}")
        target.write_bytes(data)
        return target


async def _download_blob(upstream: BlobUpstream, digest: str) -> bytes:
    while True:
        try:
            async with upstream.open(digest, 0) as stream:
                return b"".join([chunk async for chunk in stream.chunks])
        except (ShoalError, RegistryError, *CONNECTION_ERRORS) as error:
            await upstream.handle_failure(error, progressed=False)


class RegistryGroup:
    def __init__(self, store: StateStore, nodes: dict[str, RegistryNode]) -> None:
        self.store = store
        self.nodes = nodes

    async def set_state(self, node: str, state: str) -> None:
        """Set a node's state to "ready" or "down". The blobs of a down node are unreachable."""
        self.nodes[node].up = state == "ready"
        stored = self.store.view().get(Node, node)
        assert stored is not None
        await self.store.commit([PutObject(replace(stored, status=NodeStatus(state=state)))])

    def holders(self, digest: str) -> list[str]:
        content = self.store.view().get(RegistryContent, digest)
        return sorted(content.holders) if content else []

    async def assign(self) -> None:
        """Send each node its assigned blobs after every store change, as sessions do. Never returns."""
        events = self.store.watch()
        while True:
            view = self.store.view()
            for id, node in self.nodes.items():
                assignments = NodeAssignments(id, SubscriptionIndex(), lambda: None, lambda reason: None)
                node.registry.set_desired(assignments.take_snapshot(view), confirmed=True)
            await anext(events)


@asynccontextmanager
async def registry_group(*names: str, caches: Sequence[str] = ()) -> AsyncIterator[RegistryGroup]:
    """Run a registry for each named node on a free loopback port."""
    async with AsyncExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="shoal-registry-", dir="/dev/shm")))
        store = await stack.enter_async_context(open_store(InMemoryConsensusLog()))
        ready = NodeStatus(state="ready")
        nodes = [PutObject(replace(new_manager_node(name), status=ready)) for name in names]
        await store.commit(nodes)
        await store.commit(bootstrap_changes(store.view(), names[0], ["10.0.0.0/8"]))
        context = Context(
            store, Dispatcher(store), Vault(bytes(32)), StandaloneConsensusGroup(names[0]), names[0], ["10.0.0.0/8"]
        )
        server = TestServer(create_local_app(Endpoints(context).routes(), store))
        client = await stack.enter_async_context(TestClient(server))
        registry_nodes: dict[str, RegistryNode] = {}
        for name in names:
            registry_nodes[name] = RegistryNode(name, directory / name, client, registry_nodes, caches)
            runner = await stack.enter_async_context(
                app_runner(registry_application(registry_nodes[name].registry.routes()))
            )
            await web.TCPSite(runner, "127.0.0.1", 0).start()
            registry_nodes[name].url = "http://{}:{}".format(*runner.addresses[0][:2])
        group = RegistryGroup(store, registry_nodes)
        upkeep = (node.registry.run_background_tasks() for node in registry_nodes.values())
        async with background_tasks(ControlLoopDriver(store, create_control_loops()).run(), group.assign(), *upkeep):
            yield group
