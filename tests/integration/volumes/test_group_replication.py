"""Tests the commit of a sync group on the peer port."""

import asyncio
from pathlib import Path

import pytest
from msgspec.structs import replace

from common.errors import ShoalError
from tests.harness import replication_testbed
from tests.harness.replication import make_writer
from tests.harness.replication_testbed import ReplicationTestbed
from tests.harness.wait import eventually
from worker.storage.replication.delivery import VolumeReplicaClient
from worker.storage.replication.replica_store import ReplicaSyncCommit

testbed = replication_testbed.testbed
VOLUMES = ("data", "wal")


@pytest.fixture
async def group(testbed: ReplicationTestbed) -> None:
    """Give node a two volumes of one writer, whose replicas on node b lack the last write."""
    primary, _ = await testbed.add_node("a"), await testbed.add_node("b")
    primary.replicator.stop_periodic_syncs()
    testbed.tasks = {"db": make_writer(*VOLUMES)}
    for name in VOLUMES:
        await primary.volumes.create(name)
        testbed.set_placement(name, "a", "b")
    write(testbed, "old")
    await sync(testbed)
    write(testbed, "new")


def write(testbed: ReplicationTestbed, text: str) -> None:
    for name in VOLUMES:
        Path(testbed.nodes["a"].volumes.get(name).mountpoint, "file").write_text(text)


async def sync(testbed: ReplicationTestbed) -> None:
    replicator = testbed.nodes["a"].replicator
    await replicator._sync_replicas(await replicator._prepare_members(VOLUMES), ["b"])


async def fail_over(testbed: ReplicationTestbed) -> set[str]:
    for name in VOLUMES:
        testbed.set_placement(name, "b")
    node = testbed.nodes["b"]
    await node.replicator.ensure_ready(VOLUMES)
    return {Path(node.volumes.get(name).mountpoint, "file").read_text() for name in VOLUMES}


@pytest.mark.usefixtures("group")
async def test_promotion_waits_for_a_commit_that_is_being_applied(
    testbed: ReplicationTestbed, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = testbed.nodes["b"].replicator._replica_store
    apply_sync = store._apply_sync
    is_applying = asyncio.Event()

    async def apply_after_the_failover(name: str, sync_dir: Path) -> None:
        is_applying.set()
        await eventually(lambda: testbed.placements["wal"].primary == "b")
        await apply_sync(name, sync_dir)

    monkeypatch.setattr(store, "_apply_sync", apply_after_the_failover)
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(sync(testbed))
        await eventually(is_applying.is_set)
        assert await fail_over(testbed) == {"new"}


@pytest.mark.usefixtures("group")
@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"volume": "other"}, "not allowed to replicate volume other"),
        ({"volume": "data"}, "must name each volume once"),
        ({"run": "../data"}, "must name each volume once"),
        ({"run": "0" * 16}, "the sync of volume wal was interrupted"),
    ],
)
async def test_commit_with_an_invalid_member_changes_no_replica(
    testbed: ReplicationTestbed, monkeypatch: pytest.MonkeyPatch, fields: dict[str, str], message: str
) -> None:
    commit = VolumeReplicaClient.commit

    async def corrupt(node: VolumeReplicaClient, run: str, body: ReplicaSyncCommit) -> None:
        await commit(node, run, replace(body, others=[replace(body.others[0], **fields)]))

    monkeypatch.setattr(VolumeReplicaClient, "commit", corrupt)
    with pytest.raises(ShoalError, match=message):
        await sync(testbed)
    assert await fail_over(testbed) == {"old"}


@pytest.mark.usefixtures("group")
async def test_commit_is_rejected_for_all_volumes_once_one_has_failed_over(
    testbed: ReplicationTestbed, monkeypatch: pytest.MonkeyPatch
) -> None:
    commit = VolumeReplicaClient.commit

    async def commit_late(node: VolumeReplicaClient, run: str, body: ReplicaSyncCommit) -> None:
        testbed.set_placement("wal", "b")
        await commit(node, run, body)

    monkeypatch.setattr(VolumeReplicaClient, "commit", commit_late)
    with pytest.raises(ShoalError, match="not allowed to replicate volume wal"):
        await sync(testbed)
    assert await fail_over(testbed) == {"old"}
