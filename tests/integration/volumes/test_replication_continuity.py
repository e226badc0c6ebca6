"""A healthy replica keeps receiving syncs while another one is filled, and during moves and backups."""

import asyncio
import os
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from common.errors import Unavailable
from common.model import Target
from common.model.volume_placement import MOVE_BLOCKED, MOVE_READY
from tests.harness import replication_testbed
from tests.harness.filesystems import MIB
from tests.harness.replication_testbed import ReplicationTestbed
from tests.harness.wait import eventually
from tests.unit.worker.storage.replication.replica_pair import describe_tree
from worker.storage.backups import staging
from worker.storage.backups.repository import BackupRepository
from worker.storage.replication.delivery import VolumeReplicaClient

testbed = replication_testbed.testbed
EVERY = 10**8  # ns


class RequestGate:
    """Holds the primary's requests of one kind to node c until it is opened, and then fails them if `error` is set."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, method: str) -> None:
        self.reached = asyncio.Event()
        self.opened = asyncio.Event()
        self.error = ""
        request = getattr(VolumeReplicaClient, method)

        async def hold(node: VolumeReplicaClient, *arguments: Any) -> Any:
            if node.id == "c":
                self.reached.set()
                await self.opened.wait()
                if self.error:
                    raise Unavailable(self.error)
            return await request(node, *arguments)

        monkeypatch.setattr(VolumeReplicaClient, method, hold)


@pytest.fixture
async def data(testbed: ReplicationTestbed) -> Path:
    """Return the directory of a volume on node a that has a current replica on node b."""
    primary, _, _ = [await testbed.add_node(id) for id in "abc"]
    directory = Path((await primary.volumes.create("data")).mountpoint)
    (directory / "table").write_bytes(os.urandom(MIB))
    testbed.set_placement("data", "a", "b", every=EVERY)
    await write_and_wait(testbed, directory, "b")
    return directory


async def write_and_wait(testbed: ReplicationTestbed, data: Path, node_id: str) -> None:
    """Change the volume, and wait until the node has committed an exact replica."""
    with (data / "table").open("r+b") as file:
        file.write(os.urandom(8))
    written_at = datetime.now(UTC)
    node = testbed.nodes[node_id]
    await eventually(lambda: node.replicator.volume_states()["data"].taken_at > written_at)
    async with node.replicator.replica_readers.lock_for_reading("data", written_at) as (replica, _):
        assert describe_tree(replica) == describe_tree(data)


def move_phase(testbed: ReplicationTestbed) -> str:
    report = testbed.nodes["a"].replicator.volume_states()["data"].move
    return report.phase if report else ""


@pytest.mark.parametrize("method", ["get_state", "fetch_manifest", "send_segment", "commit"])
async def test_new_replica_does_not_delay_the_healthy_one(
    testbed: ReplicationTestbed, data: Path, monkeypatch: pytest.MonkeyPatch, method: str
) -> None:
    sent = {"b": 0, "c": 0}
    send = VolumeReplicaClient.send_segment

    async def count(node: VolumeReplicaClient, run: str, number: int, segment: Path) -> None:
        sent[node.id] += segment.stat().st_size
        await send(node, run, number, segment)

    monkeypatch.setattr(VolumeReplicaClient, "send_segment", count)
    gate = RequestGate(monkeypatch, method)
    testbed.set_placement("data", "a", "b", "c", every=EVERY)
    await eventually(gate.reached.is_set)
    await write_and_wait(testbed, data, "b")

    gate.opened.set()
    await write_and_wait(testbed, data, "c")
    assert sent["b"] < MIB / 4
    assert sent["c"] < MIB * 1.25
    await eventually(lambda: not [*data.parent.glob("catch-up/*")])


async def test_outdated_replica_keeps_its_snapshot_until_it_has_caught_up(
    testbed: ReplicationTestbed, data: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    testbed.set_placement("data", "a", "b", "c", every=EVERY)
    await write_and_wait(testbed, data, "c")
    snapshot = describe_tree(data)
    gate = RequestGate(monkeypatch, "commit")
    gate.error = "the link is down"
    gate.opened.set()
    await write_and_wait(testbed, data, "b")
    await eventually(lambda: bool(testbed.nodes["a"].replicator._grouping.get("data").catch_up_errors))
    assert describe_tree(testbed.nodes["c"].volumes.replicas_dir / "data/data") == snapshot

    gate.error = ""
    await write_and_wait(testbed, data, "c")
    await eventually(lambda: not testbed.nodes["a"].replicator.volume_states()["data"].error)


async def test_move_is_ready_only_once_its_target_has_caught_up(
    testbed: ReplicationTestbed, data: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    gate = RequestGate(monkeypatch, "send_segment")
    testbed.set_placement("data", "a", "b", move_target="c", every=EVERY)
    await eventually(gate.reached.is_set)
    await write_and_wait(testbed, data, "b")
    assert move_phase(testbed) == ""

    gate.error = "the disk is full"
    gate.opened.set()
    await eventually(lambda: move_phase(testbed) == MOVE_BLOCKED)
    assert "the disk is full" in testbed.nodes["a"].replicator.volume_states()["data"].error
    gate.error = ""
    await eventually(lambda: move_phase(testbed) == MOVE_READY)
    await write_and_wait(testbed, data, "c")


@pytest.mark.parametrize("has_space", [True, False])
async def test_backup_of_a_replica_saves_one_snapshot_of_it(
    testbed: ReplicationTestbed, data: Path, monkeypatch: pytest.MonkeyPatch, has_space: bool
) -> None:
    target = Target(name="disk", repository=str(testbed.directory / "repository"), key="k")
    for node in testbed.nodes.values():
        node.backups.targets.assigned = {"disk": target}
    saved = []

    async def save(_: BackupRepository, name: str, directory: Path, **options: Any) -> Any:
        assert directory.is_relative_to(testbed.nodes["b"].directory)
        if has_space:
            await write_and_wait(testbed, data, "b")
        saved.append(describe_tree(directory))
        Path(target.repository, "snapshots/snapshot").mkdir(parents=True)
        yield {"aux": {"ID": "snapshot"}}

    monkeypatch.setattr(BackupRepository, "save", save)
    if not has_space:
        monkeypatch.setattr(staging, "available_replica_space", lambda _: 0)
    expected = describe_tree(data)
    back_up = testbed.nodes["a"].backups.back_up_from_replica
    assert back_up is not None
    assert [message async for message in back_up("data", target, ["cluster-1"])]
    assert saved == [expected]
    assert not [*testbed.nodes["b"].directory.glob("volumes/.backup-*")]
