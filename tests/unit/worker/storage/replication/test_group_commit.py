"""The replicas of a sync group all hold the old snapshot or all hold the new one, wherever their node crashes."""

import errno
import os
from collections.abc import Callable
from datetime import UTC, datetime
from itertools import count
from pathlib import Path
from typing import Any

import pytest

from common.errors import Conflict, NoSpace
from tests.harness.replication import SimulatedCrash, stream_file
from tests.unit.worker.storage.replication.replica_pair import ReplicaPair
from worker.storage.replication import child, replica_store, scanner
from worker.storage.replication.child_client import ReplicationHelperPool
from worker.storage.replication.job_types import ReplicaJob
from worker.storage.replication.replica_store import (
    GroupMemberCommit,
    ReplicaMetadata,
    ReplicaSyncCommit,
    VolumeReplicaStore,
)

VOLUMES = ("data", "uploads", "wal")


class InlineHelpers(ReplicationHelperPool):
    async def run_job(self, job: ReplicaJob) -> None:
        child._run_job(job)


class GroupSender:
    """Sends a store the snapshots of several volumes, each of which has a file with the snapshot's ID."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.store = VolumeReplicaStore(directory / "copies", InlineHelpers())
        self._pairs = {}
        for name in VOLUMES:
            (directory / name).mkdir(parents=True)
            self._pairs[name] = ReplicaPair(directory / name)

    async def stage(self, snapshot: str, names: tuple[str, ...] = VOLUMES) -> ReplicaSyncCommit:
        metadata = ReplicaMetadata(id=snapshot, epoch=1, taken_at=datetime(2026, 1, 1, tzinfo=UTC))
        for name in names:
            (self._pairs[name].source / "file").write_text(snapshot)
            ((segment,),) = self._pairs[name].scan_passes()
            await self.store.prepare_for_sync(name)
            await self.store.add_segment(name, snapshot, 1, segment.stat().st_size, stream_file(segment))
        others = [GroupMemberCommit(volume=name, run=snapshot, metadata=metadata, passes=[1]) for name in names[1:]]
        return ReplicaSyncCommit(metadata=metadata, passes=[1], others=others)

    async def commit(self, commit: ReplicaSyncCommit) -> None:
        await self.store.commit(VOLUMES[0], commit.metadata.id, commit)

    async def restart_store(self) -> None:
        self.store = VolumeReplicaStore(self.directory / "copies", InlineHelpers())
        await self.store.load()

    def reported_snapshots(self) -> set[str]:
        return {metadata.id if (metadata := self.store.get(name)) else "" for name in VOLUMES}

    async def recover_contents(self) -> set[str]:
        for name in reversed(VOLUMES):  # as promotions do, in any order
            await self.store.recover(name)
        return {(self.store.data_dir(name) / "file").read_text() for name in VOLUMES}


@pytest.fixture(autouse=True)
def skip_flushes(monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (child, replica_store, scanner):
        monkeypatch.setattr(module, "syncfs", lambda _: None)
    for function in ("fsync", "fdatasync"):
        monkeypatch.setattr(os, function, lambda _: None)


def crash_at_step(patch: pytest.MonkeyPatch, step: int) -> None:
    """Crash before the given change to the disk, and before all later ones."""
    steps = count()

    def guard(function: Callable[..., Any]) -> Callable[..., Any]:
        def call(*arguments: Any, **options: Any) -> Any:
            if next(steps) >= step:
                raise SimulatedCrash
            return function(*arguments, **options)

        return call

    for name in ("rename", "replace", "pwrite"):
        patch.setattr(os, name, guard(getattr(os, name)))
    patch.setattr(replica_store, "remove_tree_for_reuse", guard(replica_store.remove_tree_for_reuse))


@pytest.mark.parametrize("existing", [VOLUMES, VOLUMES[:1]], ids=["all replicas exist", "two initial syncs"])
async def test_crash_at_any_step_of_a_commit_leaves_one_moment(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, existing: tuple[str, ...]
) -> None:
    outcomes = []
    for step in count():
        sender = GroupSender(tmp_path / str(step))
        await sender.commit(await sender.stage("old", existing))
        before = sender.reported_snapshots()
        commit = await sender.stage("new")
        try:
            with monkeypatch.context() as patch:
                crash_at_step(patch, step)
                await sender.commit(commit)
            break
        except SimulatedCrash:
            await sender.restart_store()

        outcomes.append(sender.reported_snapshots())
        if outcomes[-1] == {"new"}:
            assert await sender.recover_contents() == {"new"}
        else:
            assert outcomes[-1] == before
            await sender.recover_contents()
            assert {(sender.store.data_dir(name) / "file").read_text() for name in existing} == {"old"}

    committed_at = outcomes.index({"new"})
    assert committed_at > 0
    assert all(outcome == {"new"} for outcome in outcomes[committed_at:])


async def test_failed_apply_is_finished_by_each_promotion_without_a_restart(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fail(*_: object) -> None:
        raise NoSpace("the disk is full")

    sender = GroupSender(tmp_path)
    await sender.commit(await sender.stage("old"))
    commit = await sender.stage("new")
    with monkeypatch.context() as patch:
        patch.setattr(InlineHelpers, "run_job", fail)
        with pytest.raises(NoSpace):
            await sender.commit(commit)

    assert sender.reported_snapshots() == {"new"}
    assert await sender.recover_contents() == {"new"}


async def test_no_replica_changes_if_one_has_discarded_its_part(tmp_path: Path) -> None:
    sender = GroupSender(tmp_path)
    await sender.commit(await sender.stage("old"))
    commit = await sender.stage("new")
    await sender.store.recover("wal")

    with pytest.raises(Conflict, match="the sync of volume wal was interrupted"):
        await sender.commit(commit)
    assert await sender.recover_contents() == {"old"}


async def commit_with_failed_rename(sender: GroupSender, failing: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def rename(source: Path, target: Path, rename: Callable[..., None] = os.rename) -> None:
        if Path(target).match(f"{failing}/*/commit.json"):
            raise OSError(errno.EIO, "Input/output error")
        rename(source, target)

    await sender.commit(await sender.stage("old"))
    commit = await sender.stage("new")
    with monkeypatch.context() as patch:
        patch.setattr(os, "rename", rename)
        with pytest.raises(OSError, match="Input/output error"):
            await sender.commit(commit)


@pytest.mark.parametrize("order", [VOLUMES, VOLUMES[::-1]], ids=["first member first", "first member last"])
@pytest.mark.parametrize("failing", VOLUMES)
async def test_failed_rename_leaves_one_moment_without_a_restart(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, failing: str, order: tuple[str, ...]
) -> None:
    sender = GroupSender(tmp_path)
    await commit_with_failed_rename(sender, failing, monkeypatch)

    expected = {"old" if failing == VOLUMES[0] else "new"}
    assert sender.reported_snapshots() == expected
    for name in order:
        await sender.store.recover(name)
    assert await sender.recover_contents() == expected


async def test_replica_reports_the_snapshot_that_it_holds_if_the_record_of_its_commit_is_deleted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    sender = GroupSender(tmp_path)
    await commit_with_failed_rename(sender, "wal", monkeypatch)
    await sender.store.delete(VOLUMES[0])

    for name in VOLUMES[1:]:
        metadata = await sender.store.prepare_for_sync(name)
        assert metadata.id == (sender.store.data_dir(name) / "file").read_text()
