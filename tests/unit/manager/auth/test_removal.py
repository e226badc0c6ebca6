"""Tests that the certificates of former managers, and grants signed with keys they know, are rejected."""

from collections.abc import AsyncIterator
from datetime import UTC, datetime, timedelta

import pytest
from msgspec.structs import replace

from common.auth import grants
from common.identity.tls import PeerIdentity
from common.model import SECOND, Cluster, Node, NodeSpec
from common.model.node import CAConfig
from manager.auth.ca import removal
from manager.auth.ca.authorizer import RAFT_STREAM_PATH, PeerAuthorizer
from manager.dispatcher.p2p.tracker import BlobTracker
from manager.dispatcher.remote.managers import NoRemoteManagers
from manager.loops.cluster.roles import NodeRoleChangeLoop
from manager.store.base import PutObject
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import StateStore, open_store

START = datetime(2026, 1, 1, tzinfo=UTC)
KEY, BLOB = b"k" * 32, b"b" * 32


class ManagerCluster:
    def __init__(self, store: StateStore) -> None:
        self.store = store
        self.blob_tracker = BlobTracker(store, NoRemoteManagers(store), lambda: KEY, lambda: None)

    def cluster(self) -> Cluster:
        return next(iter(self.store.view().all(Cluster)))

    async def remove(self, id: str) -> None:
        node = self.store.view().get(Node, id)
        assert node is not None
        await self.store.commit(removal.node_removal_changes(self.store.view(), node))

    def issue_grant(self) -> str:
        """Create a grant with the current key."""
        return grants.issue_blob_grant(
            self.blob_tracker.grant_signing_key("holder"), "asker", BLOB, allow_private=True, now=0
        )

    def is_grant_valid(self, grant: str) -> bool:
        return (
            grants.verify_blob_grant(self.blob_tracker.grant_signing_key("holder"), grant, "asker", BLOB, now=0) is True
        )


class FakeClock:
    now = START

    def __call__(self) -> datetime:
        return self.now


@pytest.fixture
def clock() -> FakeClock:
    return FakeClock()


@pytest.fixture
async def harness(clock: FakeClock) -> AsyncIterator[ManagerCluster]:
    managers = [Node(id=id, spec=NodeSpec(role="manager"), was_manager=True) for id in ("one", "two", "old")]
    certified = [replace(node, certified_until=START + timedelta(days=90)) for node in managers[:2]]
    async with open_store(InMemoryConsensusLog(), clock=clock) as store:
        await store.commit([PutObject(node) for node in (Cluster(id="c"), *certified, managers[2])])
        yield ManagerCluster(store)


@pytest.mark.parametrize("first", ["one", "old"])
async def test_removed_worker_is_blocked_until_its_certificate_expires(
    harness: ManagerCluster, clock: FakeClock, first: str
) -> None:
    """This holds even if the certificate lifetime was shortened after issuance, or if the expiry was never recorded."""
    workers = [
        replace(node, spec=NodeSpec(role="worker"), was_manager=False) for node in harness.store.view().all(Node)
    ]
    await harness.store.commit([PutObject(node) for node in workers])
    cluster = harness.cluster()
    short = replace(cluster.spec, ca_config=CAConfig(node_cert_expiry=3600 * SECOND))
    await harness.store.commit([PutObject(replace(cluster, spec=short))])
    await harness.remove(first)
    clock.now += timedelta(hours=5)
    await harness.remove("two")
    authorizer = PeerAuthorizer(harness.store, "c")
    for former in (first, "two"):
        assert "has been removed from this cluster" in (
            authorizer._denial_reason(PeerIdentity(former, "manager", "c"), RAFT_STREAM_PATH) or ""
        )
    assert removal.recently_removed_node_ids(harness.cluster(), clock.now - timedelta(minutes=20)) == ["two"]
    clock.now += timedelta(days=91)
    await harness.remove("old" if first == "one" else "one")
    assert len(harness.cluster().removed_nodes) == 1


async def test_removed_manager_stays_blocked_because_it_can_renew_its_own_certificate(
    harness: ManagerCluster, clock: FakeClock
) -> None:
    await harness.remove("one")
    clock.now += timedelta(days=3650)
    await harness.remove("two")
    assert "has been removed from this cluster" in (
        PeerAuthorizer(harness.store, "c")._denial_reason(PeerIdentity("one", "manager", "c"), RAFT_STREAM_PATH) or ""
    )


async def test_removing_or_demoting_a_manager_invalidates_existing_grants(harness: ManagerCluster) -> None:
    grant = harness.issue_grant()
    assert harness.is_grant_valid(grant)
    await harness.remove("one")
    assert not harness.is_grant_valid(grant)
    grant = harness.issue_grant()
    node = harness.store.view().get(Node, "two")
    assert node is not None
    await harness.store.commit([PutObject(replace(node, spec=NodeSpec(role="worker")))])
    changes = NodeRoleChangeLoop().reconcile(harness.store.view(), "two")
    await harness.store.commit(changes)  # type: ignore[arg-type]
    assert not harness.is_grant_valid(grant)
    assert harness.is_grant_valid(harness.issue_grant())
