"""Runs volume replication between nodes without containers, over real TLS and on a real disk."""

import asyncio
import shutil
import tempfile
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any, cast

import pytest

from common.model import Task, VolumePlacement, VolumePlacementSpec
from common.settings import DaemonSettings
from tests.harness import warm
from tests.harness.identities import FakeMembership, RootIssuer
from tests.harness.serving import background_tasks
from tests.harness.storage import create_backup_operations, create_quiescer
from tests.harness.wait import eventually
from worker.host.events import EventBus
from worker.membership.membership import NodeMembership
from worker.peers.client import PeerClient
from worker.peers.server import PeerServer
from worker.storage.backups.from_replica import ReplicaBackupClient, ReplicaBackupServer
from worker.storage.replication import (
    replicator,
)
from worker.storage.replication.memory_workspace import MemoryWorkspaces
from worker.storage.replication.replicator import VolumeReplicator
from worker.volumes.local import LocalVolumeStore


class Node:
    """Runs replication and backups for a node without containers."""

    def __init__(self, id: str, folder: Path, membership: NodeMembership) -> None:
        self.id = id
        self.directory = folder
        peers, self.server = PeerClient(membership), PeerServer(0, membership)
        self.volumes = LocalVolumeStore(DaemonSettings(root=folder, state=folder / "state"), EventBus())
        self.replicator = VolumeReplicator(self.volumes, create_quiescer(self.volumes), peers, lambda: id)
        self.backups_in_progress: list[list[str]] = []  # one entry per change
        self.backups = create_backup_operations(
            DaemonSettings(root=folder, state=folder / "state"),
            self.volumes,
            peers,
            id,
            back_up_from_replica=ReplicaBackupClient(self.replicator, peers).back_up,
            on_change=lambda: self.backups_in_progress.append([*self.backups.in_progress]),
        )
        self.replica_backups = ReplicaBackupServer(self.backups, self.replicator)

    async def start(self, stack: AsyncExitStack) -> None:
        await self.volumes.load_and_recover()
        stack.callback(MemoryWorkspaces(self.volumes.memory_dir).remove_leftovers)
        await stack.enter_async_context(background_tasks(self.replicator.run()))
        await stack.enter_async_context(
            background_tasks(self.server.run([*self.replicator.routes(), self.replica_backups.route()]))
        )
        await eventually(lambda: bool(self.server.address))


class ReplicationTestbed:
    def __init__(self, stack: AsyncExitStack, folder: Path) -> None:
        self.stack = stack
        self.directory = folder
        self.issuer = RootIssuer()
        self.nodes: dict[str, Node] = {}
        self.placements: dict[str, VolumePlacement] = {}
        self.tasks: dict[str, Task] = {}

    async def add_node(self, id: str) -> Node:
        membership = cast(NodeMembership, FakeMembership(self.issuer, id))
        directory = self.directory / id
        directory.mkdir()
        self.nodes[id] = node = Node(id, directory, membership)
        await node.start(self.stack)
        return node

    def set_placement(self, name: str, node_id: str, *replicas: str, **fields: Any) -> None:
        """Announce a volume's placement to all nodes, as the managers do."""
        addresses = {node.id: node.server.address for node in self.nodes.values()}
        spec = VolumePlacementSpec(
            name=name,
            copies=len(replicas),
            pre_copy=fields.pop("pre_copy", []),
            every=fields.pop("every", 3600 * 10**9),
        )
        previous = self.placements.get(name)
        epoch = previous.epoch + (previous.primary != node_id) if previous else 1
        self.placements[name] = VolumePlacement(
            id=name, spec=spec, primary=node_id, epoch=epoch, replicas=[*replicas], addresses=addresses, **fields
        )
        for node in self.nodes.values():
            node.replicator.set_desired(self.placements, self.tasks)


@pytest.fixture
async def testbed(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[ReplicationTestbed]:
    monkeypatch.setattr(replicator, "_RETRY_DELAY", 0.2)
    directory = Path(tempfile.mkdtemp(prefix="shoal-copies-", dir="/var/tmp"))
    try:
        async with AsyncExitStack() as stack:
            with warm.use_fork_server():
                yield ReplicationTestbed(stack, directory)
    finally:
        await asyncio.get_running_loop().shutdown_default_executor()  # threads outlive the tasks that started them
        shutil.rmtree(directory)
