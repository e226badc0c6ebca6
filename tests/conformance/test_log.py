"""Tests the log contract (manager/store/log.py) on every implementation, and the durability of the on-disk logs."""

import asyncio
import errno
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from common.errors import Conflict, NoSpace, ShoalError, Unavailable
from manager.store.log import ConsensusLog
from manager.store.raft import wal
from manager.store.raft.core import HardState, RaftEntry, RaftMemberConfig, RaftReady
from manager.store.raft.storage import RaftStorage
from tests.harness.etcd import shared_etcd_cluster
from tests.harness.logs import LOG_KINDS, Recorder, etcd_log, log_opener, raft
from tests.harness.wait import eventually

LogOpener = Callable[[], ConsensusLog]


@pytest.fixture(params=LOG_KINDS)
def kind(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture
def open_log(kind: str, tmp_path: Path) -> LogOpener:
    return log_opener(kind, tmp_path)


async def run_and_propose(log: ConsensusLog, machine: Recorder, *entries: bytes) -> None:
    async with log.run(machine):
        for entry in entries:
            await log.propose(entry)


async def test_entries_are_applied_in_order_at_returned_index(open_log: LogOpener) -> None:
    log, machine = open_log(), Recorder()
    async with log.run(machine):
        indices = [await log.propose(b"%d" % n) for n in range(5)]
    assert machine.applied == [(index, b"%d" % n) for n, index in enumerate(indices)]
    assert indices == sorted(set(indices))


async def test_concurrent_proposals_are_applied_in_index_order(open_log: LogOpener) -> None:
    log, machine = open_log(), Recorder()
    async with log.run(machine):
        indices = await asyncio.gather(*(log.propose(b"%d" % n) for n in range(300)))
    assert sorted(machine.applied) == sorted((index, b"%d" % n) for n, index in enumerate(indices))
    assert [index for index, _ in machine.applied] == sorted(indices)


async def test_rejected_entry_raises_error_to_proposer(open_log: LogOpener) -> None:
    log, machine = open_log(), Recorder()
    async with log.run(machine):
        with pytest.raises(Conflict, match="bad one is refused"):
            await log.propose(b"bad one")
        await log.propose(b"good one")
    assert machine.data == [b"good one"]


async def test_entries_survive_a_reopening(open_log: LogOpener) -> None:
    await run_and_propose(open_log(), Recorder(), b"a", b"b")
    await run_and_propose(open_log(), Recorder(), b"c")
    machine = Recorder()
    async with open_log().run(machine):
        assert machine.data == [b"a", b"b", b"c"]


async def test_state_is_restored_from_snapshot(kind: str, tmp_path: Path) -> None:
    open_log = log_opener(kind, tmp_path, snapshot_every=5)
    for first in range(0, 60, 12):
        machine = Recorder()
        await run_and_propose(open_log(), machine, *(b"%d" % n for n in range(first, first + 12)))
        assert machine.data == [b"%d" % n for n in range(first + 12)]
    machine = Recorder()
    async with open_log().run(machine):
        assert machine.data == [b"%d" % n for n in range(60)]
        assert machine.restored > 30


async def test_single_member_becomes_leader(open_log: LogOpener) -> None:
    log = open_log()
    assert not log.is_leader()
    assert log.term() == 0
    async with log.run(Recorder()):
        await log.wait_for_leadership(True)
        assert log.is_leader()
        assert log.term() == await log.confirm_leadership() > 0
        asyncio.get_running_loop().call_soon((callback_ran := asyncio.Event()).set)
        await log.wait_for_leadership(True)
        assert callback_ran.is_set(), "repeated calls must yield to the event loop"
        await log.propose(b"as leader", leading=True)
    assert not log.is_leader()


async def test_barrier_waits_for_earlier_commits(open_log: LogOpener) -> None:
    log, machine = open_log(), Recorder()
    async with log.run(machine):
        proposal = asyncio.ensure_future(log.propose(b"x"))
        await proposal
        await asyncio.gather(*(log.barrier() for _ in range(10)))
        assert machine.data == [b"x"]


async def test_closed_log_rejects_proposals_and_barriers(open_log: LogOpener) -> None:
    log = open_log()
    with pytest.raises(Unavailable):
        await log.propose(b"early")
    await run_and_propose(log, Recorder(), b"x")
    with pytest.raises(Unavailable):
        await log.propose(b"late")
    with pytest.raises(Unavailable):
        await log.propose(b"late", leading=True)
    with pytest.raises(Unavailable):
        await log.barrier()


async def test_exception_in_context_body_propagates_unwrapped(open_log: LogOpener) -> None:
    with pytest.raises(Conflict, match="mine"):
        async with open_log().run(Recorder()):
            raise Conflict("mine")


# -- on disk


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
    await run_and_propose(raft(tmp_path, snapshot_every=5), Recorder(), *(b"%d" % n for n in range(20)))
    assert len(wal_segments(tmp_path)) <= 3
    assert len(list((tmp_path / "snapshots").iterdir())) <= 2


async def test_snapshot_interval_and_retention_are_configurable(tmp_path: Path) -> None:
    log = raft(tmp_path)
    async with log.run(Recorder()):
        log.set_snapshot_policy(5, 2)
        for n in range(50):
            await log.propose(b"%d" % n)
        await eventually(lambda: len(list((tmp_path / "snapshots").glob("*.snap"))) == 3)


async def test_forced_compaction_prevents_replay_in_raft(tmp_path: Path) -> None:
    """An earlier release might not be able to decode the entry."""
    log = raft(tmp_path)
    async with log.run(Recorder()):
        index = await log.propose(b"a")
        log.force_compaction()
        await eventually(lambda: any(int(s.stem, 16) >= index for s in (tmp_path / "snapshots").glob("*.snap")))
    machine = Recorder()
    async with raft(tmp_path).run(machine):
        assert machine.restored >= index


async def test_forced_compaction_prevents_replay_in_etcd(tmp_path: Path) -> None:
    log, machine = etcd_log(shared_etcd_cluster().urls, str(tmp_path)), Recorder()
    async with log.run(Recorder()):
        index = await log.propose(b"a")
        log.force_compaction()
        await log.propose(b"b")
        await eventually(lambda: log._require_components().compactor.snapshots_taken > 0)
    async with etcd_log(shared_etcd_cluster().urls, str(tmp_path)).run(machine):
        assert machine.restored >= index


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


WRITER_SCRIPT = """
import asyncio, sys
from pathlib import Path
sys.path.insert(0, "")
from tests.harness.logs import Recorder, raft

async def main():
    log = raft(Path(sys.argv[1]), snapshot_every=20)
    async with log.run(Recorder()):
        async def write(worker):
            for n in range(100_000):
                await log.propose(b"%s.%d.%d" % (sys.argv[2].encode(), worker, n))
                print(sys.argv[2], worker, n, sep=".", flush=True)
        await asyncio.gather(*map(write, range(8)))
asyncio.run(main())
"""


def write_until_killed(directory: Path, round: int, count: int) -> set[bytes]:
    """Kill a writer process after it acknowledges `count` entries, and return all that it acknowledged."""
    command = [sys.executable, "-c", WRITER_SCRIPT, str(directory), str(round)]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        acknowledged = {process.stdout.readline().strip() for _ in range(count)}
        process.send_signal(signal.SIGKILL)
        return acknowledged | {line.strip() for line in process.stdout if line.endswith(b"\n")}


async def test_nothing_acknowledged_is_lost_by_kill_9_during_snapshots(tmp_path: Path) -> None:
    acknowledged: set[bytes] = set()
    for round in range(3):
        acknowledged |= await asyncio.to_thread(write_until_killed, tmp_path / "log", round, 300 + 111 * round)
        machine = Recorder()
        async with raft(tmp_path / "log").run(machine):
            assert acknowledged <= set(machine.data)
            assert len(set(machine.data)) == len(machine.data)
