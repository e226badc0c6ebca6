"""Tests the log contract (manager/store/log.py) on every implementation, and that the Raft log survives SIGKILL."""

import asyncio
import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from common.errors import Conflict, NoSpace, Unavailable
from manager.store.log import ConsensusLog
from tests.harness.etcd import etcd
from tests.harness.logs import LOG_KINDS, Recorder, etcd_log, log_opener, raft, run_and_propose

LogOpener = Callable[[], ConsensusLog]


@pytest.fixture(params=LOG_KINDS)
def kind(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture
def open_log(kind: str, tmp_path: Path) -> LogOpener:
    return log_opener(kind, tmp_path)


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


async def test_availability_check_commits_nothing(open_log: LogOpener) -> None:
    log, machine = open_log(), Recorder()
    async with log.run(machine):
        await log.check_available(60)
        await log.propose(b"x")
        await log.check_available(60)
        await log.barrier()
    assert machine.data == [b"x"]
    with pytest.raises(Unavailable):
        await log.check_available(60)


async def test_availability_check_names_a_full_or_stopped_etcd() -> None:
    with etcd() as cluster:
        (member,) = cluster.members
        member_id = member.call("/v3/maintenance/status", {})["header"]["member_id"]
        alarm = {"memberID": member_id, "alarm": "NOSPACE"}
        log = etcd_log(cluster.urls, "/shoal")
        async with log.run(Recorder()):
            member.call("/v3/maintenance/alarm", alarm | {"action": "ACTIVATE"})
            with pytest.raises(NoSpace, match="etcdctl alarm disarm"):
                await log.check_available(60)
            await log.barrier()

            member.call("/v3/maintenance/alarm", alarm | {"action": "DEACTIVATE"})
            await log.check_available(60)

            member.kill()
            with pytest.raises(Unavailable, match=f"etcd at {member.url} is unavailable"):
                await log.check_available(0.2)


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
