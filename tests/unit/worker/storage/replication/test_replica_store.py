"""A stored replica holds either the old or the new snapshot, regardless of when a crash occurs."""

from collections.abc import AsyncIterator, Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from common.errors import Conflict, NoSpace, ShoalError, Unavailable
from tests.unit.worker.storage.replication.replica_pair import ReplicaPair, describe_tree
from worker.storage.replication import replica_store, steps
from worker.storage.replication.replica_store import ReplicaMetadata, ReplicaStore, SyncCommit

OLD, NEW = (
    ReplicaMetadata(id=id, epoch=1, taken_at=datetime(2026, 1, day, tzinfo=UTC)) for id, day in (("old", 1), ("new", 2))
)


async def stream_file(part: Path) -> AsyncIterator[bytes]:
    yield part.read_bytes()


async def send_snapshot(copies: ReplicaStore, passes: list[list[Path]], kept: ReplicaMetadata) -> None:
    await copies.prepare_for_sync("data")
    parts = [part for parts in passes for part in parts]
    for number, part in enumerate(parts, 1):
        await copies.add_segment("data", kept.id, number, part.stat().st_size, stream_file(part))
    ends = [sum(map(len, passes[: end + 1])) for end in range(len(passes))]
    await copies.commit("data", kept.id, SyncCommit(metadata=kept, passes=ends))


class SimulatedCrash(Exception):
    pass


def crash_before(work: Callable[..., Any]) -> Callable[..., Any]:
    async def call(*_: Any, **__: Any) -> None:
        raise SimulatedCrash

    return call


def crash_after(work: Callable[..., Any]) -> Callable[..., Any]:
    async def call(*arguments: Any, **options: Any) -> None:
        await work(*arguments, **options)
        raise SimulatedCrash

    return call


@pytest.fixture
def pair(tmp_path: Path) -> ReplicaPair:
    made = ReplicaPair(tmp_path)
    (made.source / "file").write_bytes(b"old")
    return made


def replace_file_with_directory(pair: ReplicaPair) -> Callable[[], None]:
    def write() -> None:
        (pair.source / "file").unlink()
        (pair.source / "file").mkdir()
        (pair.source / "file" / "more").write_bytes(b"new")

    return write


@pytest.mark.parametrize("kill", [crash_before, crash_after])
async def test_committed_run_is_applied_after_a_crash(
    pair: ReplicaPair, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kill: Callable[..., Any]
) -> None:
    copies = ReplicaStore(tmp_path / "copies")
    await send_snapshot(copies, pair.passes(), OLD)
    assert (describe_tree(copies.data_dir("data")), copies.get("data")) == (describe_tree(pair.source), OLD)
    with monkeypatch.context() as patch:
        patch.setattr(replica_store, "run_child_job", kill(replica_store.run_child_job))
        with pytest.raises(SimulatedCrash):
            await send_snapshot(copies, pair.passes(replace_file_with_directory(pair)), NEW)

    again = ReplicaStore(tmp_path / "copies")
    await again.load()
    assert await again.recover("data") == NEW
    assert describe_tree(again.data_dir("data")) == describe_tree(pair.source)
    assert {one.name for one in (tmp_path / "copies" / "data").iterdir()} == {"data", "copy.json"}


async def test_incomplete_run_leaves_replica_unchanged(pair: ReplicaPair, tmp_path: Path) -> None:
    copies = ReplicaStore(tmp_path / "copies")
    await send_snapshot(copies, pair.passes(), OLD)
    was = describe_tree(copies.data_dir("data"))
    (part,) = pair.passes(replace_file_with_directory(pair))[1]

    async def truncated_stream() -> AsyncIterator[bytes]:
        yield part.read_bytes()[:10]

    with pytest.raises(Unavailable, match="closed before the segment was complete"):
        await copies.add_segment("data", "new", 1, part.stat().st_size, truncated_stream())
    await copies.add_segment("data", "new", 1, part.stat().st_size, stream_file(part))
    assert await copies.recover("data") == OLD
    assert describe_tree(copies.data_dir("data")) == was


async def test_full_disk_leaves_replica_unchanged(
    pair: ReplicaPair, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    copies = ReplicaStore(tmp_path / "copies")
    await send_snapshot(copies, pair.passes(), OLD)
    was, passes = describe_tree(copies.data_dir("data")), pair.passes(replace_file_with_directory(pair))
    monkeypatch.setattr(
        replica_store, "require_free_space", lambda place, size=0: steps.require_free_space(place, size + (1 << 60))
    )
    with pytest.raises(NoSpace, match="free some space"):
        await send_snapshot(copies, passes, NEW)
    assert await copies.recover("data") == OLD
    assert describe_tree(copies.data_dir("data")) == was


async def test_initial_replica_is_valid_only_after_commit(pair: ReplicaPair, tmp_path: Path) -> None:
    copies = ReplicaStore(tmp_path / "copies")
    (part,) = pair.passes()[0]
    await copies.prepare_for_sync("data")
    await copies.add_segment("data", "old", 1, part.stat().st_size, stream_file(part))
    assert (copies.get("data"), [*copies.get_all()]) == (None, ["data"])
    assert (copies.data_dir("data") / "file").read_bytes() == b"old"
    await copies.commit("data", "old", SyncCommit(metadata=OLD, passes=[1]))
    assert copies.get("data") == OLD
    await copies.delete("data")
    assert (copies.get_all(), [*(tmp_path / "copies").iterdir()]) == ({}, [])


async def test_run_cannot_continue_after_replica_is_dropped(pair: ReplicaPair, tmp_path: Path) -> None:
    """The run's steps are relative to a state that no longer exists, or they never reached the disk."""
    copies = ReplicaStore(tmp_path / "copies")
    await send_snapshot(copies, pair.passes(), OLD)
    (part,) = pair.passes(replace_file_with_directory(pair))[1]
    await copies.prepare_for_sync("data")
    await copies.add_segment("data", "new", 1, part.stat().st_size, stream_file(part))
    again = ReplicaStore(tmp_path / "copies")  # simulates a reboot
    await again.load()
    for shelf_ in (copies, again):
        await shelf_.delete("data")
        for number in (1, 2):
            with pytest.raises(Conflict, match="must be restarted"):
                await shelf_.add_segment("data", "new", number, part.stat().st_size, stream_file(part))
        with pytest.raises(Conflict, match="must be restarted"):
            await shelf_.commit("data", "new", SyncCommit(metadata=NEW, passes=[]))


async def test_corrupt_run_does_not_block_the_next_run_from_the_primary(pair: ReplicaPair, tmp_path: Path) -> None:
    copies = ReplicaStore(tmp_path / "copies")
    await send_snapshot(copies, pair.passes(), OLD)
    (part,) = pair.passes(replace_file_with_directory(pair))[1]
    part.write_bytes(part.read_bytes()[:-1])
    with pytest.raises(ShoalError):
        await send_snapshot(copies, [[part]], NEW)
    with pytest.raises(ShoalError):
        await copies.recover("data")
    assert (await copies.prepare_for_sync("data"), [*copies.get_all()]) == (None, ["data"])
    assert await copies.recover("data") is None
