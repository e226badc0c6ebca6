"""Tests the write-ahead log and the snapshot files: durability, recovery, corruption and compaction."""

import errno
import os
import shutil
from pathlib import Path

import pytest

from common.errors import Conflict, NoSpace, ShoalError
from manager.store.raft import wal
from manager.store.raft.core import HardState, RaftEntry, RaftMemberConfig, RaftReady
from manager.store.raft.storage import RaftStorage
from tests.harness.logs import Recorder, raft, run_and_propose
from tests.harness.wait import eventually


def wal_segments(directory: Path) -> list[Path]:
    return sorted((directory / "wal").glob("*.wal"))


async def test_torn_wal_tail_is_truncated_on_recovery(tmp_path: Path) -> None:
    intact = tmp_path / "whole"
    await run_and_propose(raft(intact), Recorder(), b"a", b"b")
    before = wal_segments(intact)[-1].stat().st_size
    await run_and_propose(raft(intact), Recorder(), b"the last one")
    size = wal_segments(intact)[-1].stat().st_size
    for cut in range(before, size, 7):
        torn = tmp_path / f"torn{cut}"
        shutil.copytree(intact, torn)
        os.truncate(wal_segments(torn)[-1], cut)
        machine = Recorder()
        await run_and_propose(raft(torn), machine, b"next")
        assert machine.data in ([b"a", b"b", b"next"], [b"a", b"b", b"the last one", b"next"])
        reopened = Recorder()
        async with raft(torn).run(reopened):
            assert reopened.applied == machine.applied


async def test_trailing_wal_garbage_is_truncated(tmp_path: Path) -> None:
    await run_and_propose(raft(tmp_path), Recorder(), b"a")
    with wal_segments(tmp_path)[-1].open("ab") as file:
        file.write(b"SHW1" + bytes(1000))
    machine = Recorder()
    await run_and_propose(raft(tmp_path), machine, b"b")
    assert machine.data == [b"a", b"b"]


async def test_corrupt_wal_record_gives_clear_error(tmp_path: Path) -> None:
    await run_and_propose(raft(tmp_path), Recorder(), b"first", b"second", b"third")
    path = wal_segments(tmp_path)[-1]
    data = bytearray(path.read_bytes())
    data[data.index(b"second")] ^= 1
    path.write_bytes(data)
    with pytest.raises(ShoalError, match=r"is corrupt at byte .* rejoin it"):
        await run_and_propose(raft(tmp_path), Recorder())


async def test_missing_wal_segment_gives_clear_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("manager.store.raft.wal.SEGMENT_SIZE", 200)
    await run_and_propose(raft(tmp_path), Recorder(), *(b"%d" % n for n in range(30)))
    assert len(wal_segments(tmp_path)) > 3
    wal_segments(tmp_path)[1].unlink()
    with pytest.raises(ShoalError, match="log segment is missing"):
        await run_and_propose(raft(tmp_path), Recorder())


async def test_corrupt_snapshot_gives_clear_error(tmp_path: Path) -> None:
    await run_and_propose(raft(tmp_path, snapshot_every=5), Recorder(), *(b"%d" % n for n in range(30)))
    path = sorted((tmp_path / "snapshots").glob("*.snap"))[-1]
    data = bytearray(path.read_bytes())
    data[-1] ^= 1
    path.write_bytes(data)
    with pytest.raises(ShoalError, match=r"snapshot .* is corrupt"):
        await run_and_propose(raft(tmp_path), Recorder())


def test_truncated_entries_stay_deleted_after_reopen(tmp_path: Path) -> None:
    def load_then_save(*readies: RaftReady) -> list[RaftEntry]:
        storage = RaftStorage(tmp_path)
        storage.lock_directory()
        entries = storage.load(RaftMemberConfig(frozenset(["one"]))).entries
        for ready in readies:
            storage.save(ready)
        storage.close()
        return entries

    def ready(cut: int, *entries: RaftEntry) -> RaftReady:
        return RaftReady([], True, HardState(2, "", 1), None, list(entries), [], [], [], [], cut)

    first = [RaftEntry(index, 1, b"x") for index in range(1, 6)]
    load_then_save(ready(-1, *first))
    assert load_then_save(ready(3)) == first
    assert load_then_save(ready(2, RaftEntry(3, 2, b"y"))) == first[:3]
    assert load_then_save(ready(0)) == [*first[:2], RaftEntry(3, 2, b"y")]
    assert load_then_save() == []


async def test_partial_snapshot_file_is_discarded(tmp_path: Path) -> None:
    await run_and_propose(raft(tmp_path), Recorder(), b"a")
    partial_file = tmp_path / "snapshots" / "00000000000000ff.tmp"
    partial_file.write_bytes(b"half")
    machine = Recorder()
    await run_and_propose(raft(tmp_path), machine)
    assert machine.data == [b"a"]
    assert not partial_file.exists()


async def test_data_directory_is_locked_exclusively(tmp_path: Path) -> None:
    async with raft(tmp_path).run(Recorder()):
        with pytest.raises(Conflict, match="is in use by another manager"):
            await run_and_propose(raft(tmp_path), Recorder())


async def test_obsolete_segments_and_snapshots_are_deleted(tmp_path: Path) -> None:
    await run_and_propose(raft(tmp_path, snapshot_every=5), Recorder(), *(b"%d" % n for n in range(200)))
    log = raft(tmp_path, snapshot_every=5)
    async with log.run(Recorder()):  # stopping could interrupt a snapshot before the older ones are deleted
        for n in range(20):
            await log.propose(b"%d" % n)
        await eventually(lambda: len(wal_segments(tmp_path)) <= 3)
        await eventually(lambda: len(list((tmp_path / "snapshots").iterdir())) == 1)


async def test_snapshot_interval_and_retention_are_configurable(tmp_path: Path) -> None:
    log = raft(tmp_path)
    async with log.run(Recorder()):
        log.set_snapshot_policy(5, 2)
        for n in range(50):
            await log.propose(b"%d" % n)
        await eventually(lambda: len(list((tmp_path / "snapshots").glob("*.snap"))) == 3)


async def test_full_disk_fails_proposal_without_corrupting_log(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    full = False
    original_write_all = wal.write_all

    def write_all(fd: int, data: bytes) -> None:
        if full:
            os.write(fd, data[:5])
            raise OSError(errno.ENOSPC, "No space left on device")
        original_write_all(fd, data)

    monkeypatch.setattr(wal, "write_all", write_all)
    log, machine = raft(tmp_path), Recorder()
    async with log.run(machine):
        await log.propose(b"a")
        full = True
        with pytest.raises(NoSpace, match="free some space"):
            await log.propose(b"b")
        full = False
        await log.propose(b"c")
    assert machine.data in ([b"a", b"c"], [b"a", b"b", b"c"])
    reopened = Recorder()
    async with raft(tmp_path).run(reopened):
        assert reopened.applied == machine.applied


async def test_fsync_error_stops_log(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    await run_and_propose(raft(tmp_path), Recorder(), b"a")
    monkeypatch.setattr(os, "fdatasync", raise_io_error)
    with pytest.raises(OSError, match="broken"):
        await run_and_propose(raft(tmp_path), Recorder(), b"b")


def raise_io_error(fd: int) -> None:
    raise OSError(errno.EIO, "broken")
