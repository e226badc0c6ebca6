"""Tests that the certificates of former managers, and grants signed with keys they know, are rejected."""

from collections.abc import AsyncIterator
from datetime import UTC, datetime, timedelta

import pytest
from msgspec.structs import replace

from common.auth import grants
from common.identity.tls import Peer
from common.model import SECOND, Cluster, Node, NodeSpec
from common.model.node import CAConfig
from manager.auth.ca import removal
from manager.auth.ca.authorizer import RAFT_STREAM_PATH, PeerAuthorizer
from manager.dispatcher.p2p.tracker import BlobTracker
from manager.dispatcher.remote.managers import NoManagers
from manager.loops.roles import RoleChangeLoop
from manager.store.base import Put
from manager.store.memory_log import MemoryLog
from manager.store.store import StateStore, open_store

START = datetime(2026, 1, 1, tzinfo=UTC)
KEY, BLOB = b"k" * 32, b"b" * 32


class ManagerCluster:
    def __init__(self, store: StateStore) -> None:
        self.store = store
        self.sharing = BlobTracker(store, NoManagers(store), lambda: KEY, lambda: None)

    def cluster(self) -> Cluster:
        return next(iter(self.store.view().all(Cluster)))

    async def remove(self, id: str) -> None:
        node = self.store.view().get(Node, id)
        assert node is not None
        await self.store.commit(removal.node_removal_changes(self.store.view(), node))

    def grant(self) -> str:
        """Create a grant with the current key."""
        return grants.issue_grant(self.sharing.grant_key("holder"), "asker", BLOB, allow_private=True, now=0)

    def is_good(self, grant: str) -> bool:
        return grants.verify_grant(self.sharing.grant_key("holder"), grant, "asker", BLOB, now=0) is True


class FakeClock:
    now = START

    def __call__(self) -> datetime:
        return self.now


@pytest.fixture
def clock() -> FakeClock:
    return FakeClock()


@pytest.fixture
async def world(clock: FakeClock) -> AsyncIterator[ManagerCluster]:
    managers = [Node(id=id, spec=NodeSpec(role="manager"), was_manager=True) for id in ("one", "two", "old")]
    noted = [replace(node, certified_until=START + timedelta(days=90)) for node in managers[:2]]
    async with open_store(MemoryLog(), clock=clock) as store:
        await store.commit([Put(node) for node in (Cluster(id="c"), *noted, managers[2])])
        yield ManagerCluster(store)


@pytest.mark.parametrize("first", ["one", "old"])
async def test_removed_manager_is_blocked_until_its_certificate_expires(
    world: ManagerCluster, clock: FakeClock, first: str
) -> None:
    """This holds even if the certificate lifetime was shortened after issuance, or if the expiry was never recorded."""
    cluster = world.cluster()
    short = replace(cluster.spec, ca_config=CAConfig(node_cert_expiry=3600 * SECOND))
    await world.store.commit([Put(replace(cluster, spec=short))])
    await world.remove(first)
    clock.now += timedelta(hours=5)
    await world.remove("two")
    guard = PeerAuthorizer(world.store, "c")
    for former in (first, "two"):
        assert "has been removed from this cluster" in (
            guard._denial_reason(Peer(former, "manager", "c"), RAFT_STREAM_PATH) or ""
        )
    assert removal.recently_removed_ids(world.cluster(), clock.now - timedelta(minutes=20)) == ["two"]
    clock.now += timedelta(days=91)
    await world.remove("old" if first == "one" else "one")
    assert len(world.cluster().removed_nodes) == 1


async def test_removed_manager_stays_blocked_in_case_a_stale_manager_renewed_it(
    world: ManagerCluster, clock: FakeClock
) -> None:
    await world.remove("one")
    clock.now += timedelta(days=90 + 20)
    await world.remove("two")
    assert "has been removed from this cluster" in (
        PeerAuthorizer(world.store, "c")._denial_reason(Peer("one", "manager", "c"), RAFT_STREAM_PATH) or ""
    )


async def test_removing_or_demoting_a_manager_invalidates_existing_grants(world: ManagerCluster) -> None:
    known = world.grant()
    assert world.is_good(known)
    await world.remove("one")
    assert not world.is_good(known)
    known = world.grant()
    node = world.store.view().get(Node, "two")
    assert node is not None
    await world.store.commit([Put(replace(node, spec=NodeSpec(role="worker")))])
    changes = RoleChangeLoop().reconcile(world.store.view(), "two")
    await world.store.commit(changes)  # type: ignore[arg-type]
    assert not world.is_good(known)
    assert world.is_good(world.grant())
