"""Tests registry blob replication while nodes fail, return and are removed: no decision loses data, and placement converges."""

import random
from datetime import UTC, datetime, timedelta

import pytest
from msgspec.structs import replace

from common.model import Cluster, Node, NodeSpec, NodeStatus, RegistryBlob, RegistryConfig, RegistryContent
from common.protocol.registry_api import StoredBlobsReport
from manager.findings.advice import check_registry
from manager.loops.base import Requeue
from manager.loops.driver import build_next_batch
from manager.loops.images.blob_replication import BlobReplicationLoop
from manager.loops.workqueue import ReconcileQueue
from manager.registry.mutations import record_fetched_blobs
from manager.state.removal.node_data import describe_data_lost_with_node
from manager.store.base import DeleteObject, PutObject
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import StateStore, open_store

NODE_DOWN_TIMEOUT = 60
DIGESTS = [f"sha256:{n:064}" for n in range(6)]


class ReplicationWorld:
    """Simulates the nodes. `holders` maps each digest to the nodes that actually store it, including nodes that are down."""

    def __init__(self, store: StateStore, seed: int, copies: int) -> None:
        self.store = store
        self.random = random.Random(seed)
        self.copies = copies
        self.now = datetime(2024, 1, 1, tzinfo=UTC)
        self.holders: dict[str, set[str]] = {digest: set() for digest in DIGESTS}
        self._queue = ReconcileQueue([BlobReplicationLoop()])

    def clock(self) -> datetime:
        return self.now

    async def set_up(self) -> None:
        config = RegistryConfig(copies=self.copies, replace_after=NODE_DOWN_TIMEOUT)
        await self.store.commit([PutObject(Cluster(id="c", registry=config))])
        for number in range(5):
            await self.add_node(f"n{number}")
        for digest in DIGESTS:
            blob = RegistryBlob(id=f"app@{digest}", repository="app", digest=digest, content=digest, size=1)
            content = RegistryContent(id=digest, size=1, holders=["n0"])
            await self.store.commit([PutObject(blob), PutObject(content)])
            self.holders[digest].add("n0")
        self._queue.start(self.store.view())

    async def add_node(self, id: str) -> None:
        await self.store.commit([PutObject(Node(id=id, status=NodeStatus(state="ready")))])

    async def set_availability(self, id: str, availability: str) -> None:
        events = self.store.watch()
        node = self.store.view().get(Node, id)
        await self.store.commit([PutObject(replace(node, spec=NodeSpec(availability=availability)))])
        self._queue.observe(await anext(events))

    async def set_free_space(self, id: str, free_space: int) -> None:
        events = self.store.watch()
        node = self.store.view().get(Node, id)
        description = replace(node.description, free_space=free_space)
        await self.store.commit([PutObject(replace(node, description=description))])
        self._queue.observe(await anext(events))

    async def reconcile(self) -> None:
        """Run the replication loop, then let the ready nodes fetch or delete blobs accordingly."""
        events = self.store.watch()
        while batch := await build_next_batch(self._queue, self.store.view()):
            await self.store.commit(batch.changes)
            if batch.changes:
                self._queue.observe(await anext(events))
        for content in list(self.store.view().all(RegistryContent)):
            await self._sync_nodes(content, events)

    async def _sync_nodes(self, content: RegistryContent, events: object) -> None:
        up = {node.id for node in self.store.view().all(Node) if node.status.state == "ready"}
        holders = self.holders[content.id]
        for id in sorted(up):
            if self.store.view().get(Node, id).description.free_space == 0:
                continue
            if id in content.assigned_nodes and (holders & up or id in holders) and self.random.random() < 0.7:
                holders.add(id)
                changes = record_fetched_blobs(self.store.view(), StoredBlobsReport(node_id=id, digests=[content.id]))
                await self.store.commit(changes)
                if changes:
                    self._queue.observe(await anext(events))  # type: ignore[call-overload]
            elif id not in content.assigned_nodes:
                holders.discard(id)

    async def step(self) -> None:
        """Remove a random node, or toggle it between ready and down."""
        nodes = list(self.store.view().all(Node))
        node = self.random.choice(nodes)
        change: PutObject | DeleteObject
        if self.random.random() < 0.1 and len(nodes) > 3 and await self._is_removable(node.id):
            change = DeleteObject(node)
            for holders in self.holders.values():
                holders.discard(node.id)
        else:
            state = "down" if node.status.state == "ready" else "ready"
            change = PutObject(replace(node, status=NodeStatus(state=state)))
        events = self.store.watch()
        await self.store.commit([change])
        self._queue.observe(await anext(events))
        self.now += timedelta(seconds=self.random.choice((1, 30, 90)))

    async def _is_removable(self, id: str) -> bool:
        """Return whether the node can be removed without losing the only replica of a blob."""
        return all(holders - {id} for holders in self.holders.values())

    def assert_no_blob_lost(self) -> None:
        assert all(self.holders.values()), "a blob was lost although no node with its last replica was removed"

    async def heal(self) -> None:
        events = self.store.watch()
        for node in list(self.store.view().all(Node)):
            if node.status.state != "ready":
                await self.store.commit([PutObject(replace(node, status=NodeStatus(state="ready")))])
                self._queue.observe(await anext(events))
        for _ in range(40):
            self.now += timedelta(seconds=1)
            await self.reconcile()


@pytest.mark.parametrize("copies", [1, 2, 3])
@pytest.mark.parametrize("seed", range(15))
async def test_node_churn_loses_no_blobs_and_converges(seed: int, copies: int) -> None:
    clock = [datetime(2024, 1, 1, tzinfo=UTC)]
    async with open_store(InMemoryConsensusLog(), lambda: clock[0]) as store:
        world = ReplicationWorld(store, seed, copies)
        await world.set_up()
        for _ in range(40):
            await world.reconcile()
            world.assert_no_blob_lost()
            await world.step()
            clock[0] = world.now
        await world.heal()
        world.assert_no_blob_lost()
        nodes = store.view().count(Node)
        for content in store.view().all(RegistryContent):
            assert len(content.assigned_nodes) == min(copies, nodes)
            assert set(content.holders) == set(content.assigned_nodes) <= world.holders[content.id]


async def test_blobs_of_down_node_are_rereplicated_only_after_timeout() -> None:
    now = [datetime(2024, 1, 1, tzinfo=UTC)]
    async with open_store(InMemoryConsensusLog(), lambda: now[0]) as store:
        world = ReplicationWorld(store, 0, 2)
        await world.set_up()
        await store.commit(
            [
                PutObject(replace(content, holders=["n0", "n1"], assigned_nodes=["n0", "n1"]))
                for content in store.view().all(RegistryContent)
            ]
        )
        node = store.view().get(Node, "n1")
        assert node is not None
        await store.commit([PutObject(replace(node, status=NodeStatus(state="down")))])
        due = now[0] + timedelta(seconds=NODE_DOWN_TIMEOUT)
        assert BlobReplicationLoop().reconcile(store.view(), "node:n1") == [Requeue("node:n1", due)]
        now[0] = due
        changes = BlobReplicationLoop().reconcile(store.view(), "node:n1")
        assert len(changes) == len(DIGESTS)
        for change in changes:
            assert isinstance(change, PutObject)
            assert isinstance(change.object, RegistryContent)
            assert {"n0", "n1"} < set(change.object.assigned_nodes)
            assert len(change.object.assigned_nodes) == 3


async def test_blobs_leave_drained_nodes_as_soon_as_another_node_is_active() -> None:
    async with open_store(InMemoryConsensusLog(), lambda: datetime(2024, 1, 1, tzinfo=UTC)) as store:
        world = ReplicationWorld(store, seed=0, copies=1)
        await world.set_up()
        for number in range(5):
            await world.set_availability(f"n{number}", "drain")
        await world.heal()
        [warning] = describe_data_lost_with_node(store.view(), store.view().get(Node, "n0"))
        assert "registry images of app" in warning

        await world.set_availability("n4", "active")
        await world.heal()
        assert all(holders == {"n4"} for holders in world.holders.values())
        assert not describe_data_lost_with_node(store.view(), store.view().get(Node, "n0"))


async def test_blob_that_does_not_fit_is_reported_and_goes_to_the_first_node_with_space() -> None:
    async with open_store(InMemoryConsensusLog(), lambda: datetime(2024, 1, 1, tzinfo=UTC)) as store:
        world = ReplicationWorld(store, seed=0, copies=2)
        await world.set_up()
        for number in range(1, 5):
            await world.set_free_space(f"n{number}", 0)
        await world.heal()
        assert all(holders == {"n0"} for holders in world.holders.values())
        [finding] = check_registry(store.view())
        assert finding.remedy.startswith("free disk space on n")

        await world.set_free_space("n3", 100)
        await world.heal()
        assert all(holders == {"n0", "n3"} for holders in world.holders.values())
        assert not [*check_registry(store.view())]
