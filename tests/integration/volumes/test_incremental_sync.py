"""Tests what one sync carries over to the next, between real nodes."""

import os
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory, mkdtemp

import pytest

from common.errors import ShoalError
from tests.harness import replication_testbed
from tests.harness.filesystems import MIB, mounted_filesystem
from tests.harness.replication_testbed import ReplicationTestbed
from tests.harness.wait import eventually
from tests.unit.worker.storage.replication.replica_pair import describe_tree
from worker.storage.replication import change_check, shadow_policy
from worker.storage.replication.child_client import VolumeScannerProcess, VolumeScanPassResult
from worker.storage.replication.delivery import VolumeReplicaClient
from worker.volumes.epoch_record import read_epoch_record

testbed = replication_testbed.testbed


@pytest.fixture(scope="module")
def xfs() -> Iterator[Path]:
    with TemporaryDirectory(dir="/var/tmp") as directory, mounted_filesystem(Path(directory), "xfs") as path:
        yield path


@pytest.fixture
async def data(xfs: Path, testbed: ReplicationTestbed, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return the directory of a volume whose changes are tracked, and that is synced only on request."""
    monkeypatch.setattr(change_check, "MAX_ENTRIES", 0)
    monkeypatch.setattr("worker.storage.replication.replicator._CACHE_POLL_INTERVAL", 3600)
    testbed.directory = Path(mkdtemp(dir=xfs))
    primary, _, _ = [await testbed.add_node(id) for id in "abc"]
    primary.replicator.stop_periodic_syncs()
    directory = Path((await primary.volumes.create("data")).mountpoint)
    (directory / "file").write_bytes(os.urandom(MIB))
    testbed.set_placement("data", "a", "b", "c")
    return directory


async def sync_and_compare(testbed: ReplicationTestbed, data: Path, *node_ids: str) -> None:
    await testbed.nodes["a"].replicator._sync_replicas([testbed.placements["data"]], node_ids)
    for id in node_ids:
        assert describe_tree(testbed.nodes[id].volumes.replicas_dir / "data/data") == describe_tree(data)


async def test_replica_that_missed_syncs_catches_up_without_a_manifest(
    testbed: ReplicationTestbed, data: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    await sync_and_compare(testbed, data, "b", "c")
    monkeypatch.delattr(VolumeReplicaClient, "fetch_manifest")
    (data / "file").rename(data / "renamed")
    await sync_and_compare(testbed, data, "b")
    (data / "new").write_text("new")
    await sync_and_compare(testbed, data, "b")
    await sync_and_compare(testbed, data, "b", "c")


async def test_slow_first_sync_is_completed(
    testbed: ReplicationTestbed, data: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    finish_pass = VolumeScannerProcess.finish_pass

    async def finish_slowly(scanner: VolumeScannerProcess) -> VolumeScanPassResult:
        return (await finish_pass(scanner))._replace(seconds=720, still=False)

    monkeypatch.setattr(VolumeScannerProcess, "finish_pass", finish_slowly)
    await sync_and_compare(testbed, data, "b")


async def test_corrupt_index_is_rebuilt(testbed: ReplicationTestbed, data: Path) -> None:
    await sync_and_compare(testbed, data, "b")
    (data.parent / "lists/.index").write_bytes(b"garbage" * 1000)
    (data / "file").write_text("new")
    with pytest.raises(ShoalError, match="will be rebuilt"):
        await sync_and_compare(testbed, data, "b")
    await sync_and_compare(testbed, data, "b")


def overwrite_start(path: Path) -> None:
    with path.open("r+b") as file:
        file.write(os.urandom(8))


async def test_sync_at_shutdown_sends_unflushed_writes(testbed: ReplicationTestbed, data: Path) -> None:
    await sync_and_compare(testbed, data, "b", "c")
    overwrite_start(data / "file")
    (data / "new").write_text("new")
    await testbed.nodes["a"].replicator.sync_stopped_volume("data")
    assert describe_tree(testbed.nodes["b"].volumes.replicas_dir / "data/data") == describe_tree(data)


async def test_mount_revokes_the_final_sync_of_a_shutdown(testbed: ReplicationTestbed, data: Path) -> None:
    primary = testbed.nodes["a"]
    await primary.replicator.sync_stopped_volume("data")
    assert read_epoch_record(data.parent).handover

    await primary.volumes.acquire("data", "removed-on-exit")
    await primary.volumes.release("data", "removed-on-exit")
    assert read_epoch_record(data.parent).handover is None


async def test_shadows_exist_only_with_enough_space_and_a_replica(
    testbed: ReplicationTestbed, data: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    replicator = testbed.nodes["a"].replicator
    shadows = shadow_policy.shadows_dir(data)
    for factor, is_slow in ((2, False), (1000, True), (2, False)):
        monkeypatch.setattr(shadow_policy, "_SPACE_TO_KEEP", factor)
        overwrite_start(data / "file")
        await sync_and_compare(testbed, data, "b")
        assert replicator.volume_states()["data"].slow_path == is_slow
        assert shadows.exists() != is_slow
    testbed.set_placement("data", "a")
    await replicator._trim_caches("data")
    assert not shadows.exists()


async def test_low_space_removes_shadows_without_a_sync_or_a_cache_poll(
    testbed: ReplicationTestbed, data: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    await sync_and_compare(testbed, data, "b")
    shadows = shadow_policy.shadows_dir(data)
    assert shadows.exists()
    monkeypatch.setattr(shadow_policy, "_SPACE_TO_KEEP", 1000)
    await eventually(lambda: not shadows.exists())


@pytest.mark.parametrize("is_old_data_modified", [False, True])
async def test_replication_resumes_after_a_move_without_comparing_all_data(
    testbed: ReplicationTestbed, data: Path, monkeypatch: pytest.MonkeyPatch, is_old_data_modified: bool
) -> None:
    monkeypatch.setattr(change_check, "MAX_ENTRIES", 100)
    old, new = testbed.nodes["a"], testbed.nodes["b"]
    new.replicator.stop_periodic_syncs()
    await sync_and_compare(testbed, data, "b", "c")
    with (data / "file").open("ab") as file:
        file.write(b"only in the final sync")
    testbed.set_placement("data", "a", "b", "c", move_target="b", closed=True)
    await old.replicator.run_final_sync("data", "b")
    if is_old_data_modified:
        (data / "stray").touch()
    else:
        monkeypatch.delattr(VolumeReplicaClient, "fetch_manifest")

    testbed.set_placement("data", "b", "a", "c")
    await new.replicator.ensure_ready(["data"])
    await eventually((old.volumes.replicas_dir / "data/data").exists)
    moved = Path(new.volumes.get("data").mountpoint)
    assert any(path.is_file() for path in shadow_policy.shadows_dir(moved).glob("*/*"))
    overwrite_start(moved / "file")
    await new.replicator._sync_replicas([testbed.placements["data"]], ["a", "c"])
    for id in "ac":
        assert describe_tree(testbed.nodes[id].volumes.replicas_dir / "data/data") == describe_tree(moved)
