"""A stored replica holds either the old or the new snapshot, regardless of when a crash occurs."""

import os
import shutil
from collections.abc import AsyncIterator, Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from common.errors import Conflict, NoSpace, ShoalError, Unavailable
from tests.harness.replication import SimulatedCrash, stream_file
from tests.unit.worker.storage.replication.replica_pair import ReplicaPair, describe_tree
from worker.storage.replication import child, replica_store, steps
from worker.storage.replication.child_client import ReplicationHelperPool
from worker.storage.replication.replica_store import ReplicaMetadata, ReplicaSyncCommit, VolumeReplicaStore

OLD, NEW = (
    ReplicaMetadata(id=id, epoch=1, taken_at=datetime(2026, 1, day, tzinfo=UTC)) for id, day in (("old", 1), ("new", 2))
)


async def send_snapshot(store: VolumeReplicaStore, passes: list[list[Path]], metadata: ReplicaMetadata) -> None:
    await store.prepare_for_sync("data")
    segments = [segment for segments in passes for segment in segments]
    for number, segment in enumerate(segments, 1):
        await store.add_segment("data", metadata.id, number, segment.stat().st_size, stream_file(segment))
    ends = [sum(map(len, passes[: end + 1])) for end in range(len(passes))]
    await store.commit("data", metadata.id, ReplicaSyncCommit(metadata=metadata, passes=ends))


def crash_before(function: Callable[..., Any]) -> Callable[..., Any]:
    async def call(*_: Any, **__: Any) -> None:
        raise SimulatedCrash

    return call


def crash_after(function: Callable[..., Any]) -> Callable[..., Any]:
    async def call(*arguments: Any, **options: Any) -> None:
        await function(*arguments, **options)
        raise SimulatedCrash

    return call


@pytest.fixture
def pair(tmp_path: Path) -> ReplicaPair:
    replica_pair = ReplicaPair(tmp_path)
    (replica_pair.source / "file").write_bytes(b"old")
    return replica_pair


def replace_file_with_directory(pair: ReplicaPair) -> Callable[[], None]:
    def write() -> None:
        (pair.source / "file").unlink()
        (pair.source / "file").mkdir()
        (pair.source / "file" / "more").write_bytes(b"new")

    return write


@pytest.mark.parametrize("inject_crash", [crash_before, crash_after])
async def test_committed_run_is_applied_after_a_crash(
    pair: ReplicaPair, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, inject_crash: Callable[..., Any]
) -> None:
    store = VolumeReplicaStore(tmp_path / "copies", ReplicationHelperPool())
    await send_snapshot(store, pair.scan_passes(), OLD)
    assert (describe_tree(store.data_dir("data")), store.get("data")) == (describe_tree(pair.source), OLD)
    with monkeypatch.context() as patch:
        patch.setattr(ReplicationHelperPool, "run_job", inject_crash(ReplicationHelperPool.run_job))
        with pytest.raises(SimulatedCrash):
            await send_snapshot(store, pair.scan_passes(replace_file_with_directory(pair)), NEW)

    reloaded = VolumeReplicaStore(tmp_path / "copies", ReplicationHelperPool())
    await reloaded.load()
    assert await reloaded.recover("data") == NEW
    assert describe_tree(reloaded.data_dir("data")) == describe_tree(pair.source)
    assert {entry.name for entry in (tmp_path / "copies" / "data").iterdir()} == {"data", "copy.json"}


async def test_incomplete_run_leaves_replica_unchanged(pair: ReplicaPair, tmp_path: Path) -> None:
    store = VolumeReplicaStore(tmp_path / "copies", ReplicationHelperPool())
    await send_snapshot(store, pair.scan_passes(), OLD)
    original = describe_tree(store.data_dir("data"))
    (segment,) = pair.scan_passes(replace_file_with_directory(pair))[1]

    async def truncated_stream() -> AsyncIterator[bytes]:
        yield segment.read_bytes()[:10]

    with pytest.raises(Unavailable, match="closed before the segment was complete"):
        await store.add_segment("data", "new", 1, segment.stat().st_size, truncated_stream())
    await store.add_segment("data", "new", 1, segment.stat().st_size, stream_file(segment))
    assert await store.recover("data") == OLD
    assert describe_tree(store.data_dir("data")) == original


async def test_full_disk_leaves_replica_unchanged(
    pair: ReplicaPair, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = VolumeReplicaStore(tmp_path / "copies", ReplicationHelperPool())
    await send_snapshot(store, pair.scan_passes(), OLD)
    original, passes = describe_tree(store.data_dir("data")), pair.scan_passes(replace_file_with_directory(pair))
    monkeypatch.setattr(
        replica_store, "require_free_space", lambda path, size=0: steps.require_free_space(path, size + (1 << 60))
    )
    with pytest.raises(NoSpace, match="free some space"):
        await send_snapshot(store, passes, NEW)
    assert await store.recover("data") == OLD
    assert describe_tree(store.data_dir("data")) == original


async def test_initial_replica_is_valid_only_after_commit(pair: ReplicaPair, tmp_path: Path) -> None:
    store = VolumeReplicaStore(tmp_path / "copies", ReplicationHelperPool())
    (segment,) = pair.scan_passes()[0]
    await store.prepare_for_sync("data")
    await store.add_segment("data", "old", 1, segment.stat().st_size, stream_file(segment))
    assert (store.get("data"), [*store.get_all()]) == (None, ["data"])
    assert (store.data_dir("data") / "file").read_bytes() == b"old"
    await store.commit("data", "old", ReplicaSyncCommit(metadata=OLD, passes=[1]))
    assert store.get("data") == OLD
    await store.delete("data")
    assert (store.get_all(), [*(tmp_path / "copies").iterdir()]) == ({}, [])


async def test_run_cannot_continue_after_replica_is_dropped(pair: ReplicaPair, tmp_path: Path) -> None:
    """The run's steps are relative to a state that no longer exists, or they never reached the disk."""
    store = VolumeReplicaStore(tmp_path / "copies", ReplicationHelperPool())
    await send_snapshot(store, pair.scan_passes(), OLD)
    (segment,) = pair.scan_passes(replace_file_with_directory(pair))[1]
    await store.prepare_for_sync("data")
    await store.add_segment("data", "new", 1, segment.stat().st_size, stream_file(segment))
    reloaded = VolumeReplicaStore(tmp_path / "copies", ReplicationHelperPool())  # simulates a reboot
    await reloaded.load()
    for instance in (store, reloaded):
        await instance.delete("data")
        for number in (1, 2):
            with pytest.raises(Conflict, match="must be restarted"):
                await instance.add_segment("data", "new", number, segment.stat().st_size, stream_file(segment))
        with pytest.raises(Conflict, match="must be restarted"):
            await instance.commit("data", "new", ReplicaSyncCommit(metadata=NEW, passes=[]))


async def test_corrupt_run_does_not_block_the_next_run_from_the_primary(pair: ReplicaPair, tmp_path: Path) -> None:
    store = VolumeReplicaStore(tmp_path / "copies", ReplicationHelperPool())
    await send_snapshot(store, pair.scan_passes(), OLD)
    (segment,) = pair.scan_passes(replace_file_with_directory(pair))[1]
    segment.write_bytes(segment.read_bytes()[:-1])
    with pytest.raises(ShoalError):
        await send_snapshot(store, [[segment]], NEW)
    with pytest.raises(ShoalError):
        await store.recover("data")
    assert (await store.prepare_for_sync("data"), [*store.get_all()]) == (None, ["data"])
    assert await store.recover("data") is None


@pytest.mark.parametrize("corrupt", [lambda file: file.write_text("{"), lambda file: (file.unlink(), file.mkdir())])
async def test_replica_with_unreadable_metadata_is_reported_and_rebuilt(
    pair: ReplicaPair, tmp_path: Path, corrupt: Callable[[Path], object]
) -> None:
    passes = pair.scan_passes()
    await send_snapshot(VolumeReplicaStore(tmp_path / "copies", ReplicationHelperPool()), passes, OLD)
    shutil.copytree(tmp_path / "copies" / "data", tmp_path / "copies" / "other")
    corrupt(tmp_path / "copies" / "data" / "copy.json")
    store = VolumeReplicaStore(tmp_path / "copies", ReplicationHelperPool())
    await store.load()
    assert (store.get_all(), [*store.load_errors]) == ({"data": None, "other": OLD}, ["data"])
    await send_snapshot(store, [], NEW)
    assert (store.get("data"), store.load_errors) == (NEW, {})


async def test_replica_with_unreadable_commit_record_is_rebuilt(pair: ReplicaPair, tmp_path: Path) -> None:
    store = VolumeReplicaStore(tmp_path / "copies", ReplicationHelperPool())
    await send_snapshot(store, pair.scan_passes(), OLD)
    (sync_dir := tmp_path / "copies" / "data" / "run-new").mkdir()
    (sync_dir / "commit.json").write_text("{")
    assert (await store.prepare_for_sync("data"), sync_dir.exists()) == (None, False)


async def test_data_is_flushed_before_each_record_that_relies_on_it(
    pair: ReplicaPair, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    helpers = ReplicationHelperPool()
    store = VolumeReplicaStore(tmp_path / "copies", helpers)
    flushes = []

    async def run_in_this_process(job: dict[str, Any]) -> None:
        child._run_job(job)

    def record_flush(fd: int) -> None:
        data = store.data_dir("data")
        assert os.fstat(fd).st_dev == data.stat().st_dev
        records = sorted(path.name for path in data.parent.glob("run-*/*"))
        flushes.append(((data / "file").read_bytes(), records, store.get("data")))

    monkeypatch.setattr(helpers, "run_job", run_in_this_process)
    monkeypatch.setattr(child, "syncfs", record_flush)
    monkeypatch.setattr(replica_store, "syncfs", record_flush)
    await send_snapshot(store, pair.scan_passes(), OLD)
    (pair.source / "file").write_bytes(b"new")
    await send_snapshot(store, pair.scan_passes(), NEW)
    assert flushes == [
        (b"old", ["staged.json"], None),
        (b"old", ["1", "staged.json"], OLD),
        (b"new", ["1", "commit.json"], OLD),
    ]
