"""Tests the log on a three-member etcd under faults: no lost acknowledged writes, no duplicates and at most one leader."""

import asyncio
import signal
import subprocess
import sys
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path

import pytest

from common.errors import Unavailable
from examples.lab.processes import load_factor
from manager.store.etcd.election import EtcdLeaderElection
from manager.store.etcd.log import EtcdLog
from manager.store.etcd.wire import prefix_end
from tests.harness.etcd import EtcdCluster, EtcdMember, etcd
from tests.harness.logs import Recorder, etcd_log
from tests.harness.serving import background_tasks
from tests.harness.wait import eventually

pytestmark = pytest.mark.long

Replica = tuple[EtcdLog, Recorder]


@pytest.fixture(scope="module")
def cluster() -> Iterator[EtcdCluster]:
    with etcd(3) as running:
        yield running


@pytest.fixture(autouse=True)
def restart_members(cluster: EtcdCluster) -> Iterator[None]:
    yield
    cluster.start()


@asynccontextmanager
async def open_replicas(
    cluster: EtcdCluster, folder: Path, count: int = 3, **options: float
) -> AsyncIterator[list[Replica]]:
    """Open `count` log replicas, each of which connects to a different etcd member first."""
    async with AsyncExitStack() as stack:
        replicas = []
        for n in range(count):
            urls = cluster.urls[n:] + cluster.urls[:n]
            log, machine = etcd_log(urls, str(folder), f"r{n}", **options), Recorder()
            await stack.enter_async_context(log.run(machine))
            replicas.append((log, machine))
        yield replicas
        await close_replicas(stack)


async def close_replicas(stack: AsyncExitStack, timeout: float = 30.0) -> None:
    """Close the replicas in `stack`, and fail with the names of the tasks that are still running after `timeout` seconds.

    `asyncio.timeout` cannot bound this wait, because a TaskGroup that is already shutting down ignores further cancellations.
    """
    test_task = asyncio.current_task()
    stuck: list[str] = []

    def cancel_stuck_tasks() -> None:
        for task in asyncio.all_tasks() - {test_task}:
            stuck.append(repr(task))
            task.cancel()

    watchdog = asyncio.get_running_loop().call_later(timeout * load_factor(), cancel_stuck_tasks)
    try:
        await stack.aclose()
    finally:
        watchdog.cancel()
    assert not stuck, "timed out waiting for the replicas' tasks to stop:\n" + "\n".join(stuck)


class WriteLoad:
    """Writes unique entries through every replica and records those that were acknowledged."""

    def __init__(self, opened: list[Replica]) -> None:
        self._replicas = opened
        self.acknowledged: set[bytes] = set()
        self._attempt = 0

    async def write(self, log: EtcdLog) -> None:
        while True:
            self._attempt += 1
            data = b"%d" % self._attempt
            with suppress(Unavailable):
                await log.propose(data)
                self.acknowledged.add(data)

    async def run_during(self, fault: Callable[[], None]) -> None:
        """Run the writers before, during and after `fault`. They must make progress afterwards."""
        async with background_tasks(*(self.write(log) for log, _ in self._replicas for _ in range(4))):
            await self.wait_for_progress("before the fault")
            await asyncio.to_thread(fault)
            await self.wait_for_progress("after the fault")

    async def wait_for_progress(self, phase: str) -> None:
        before = len(self.acknowledged)
        await eventually(lambda: len(self.acknowledged) > before + 200, f"200 writes are acknowledged {phase}")

    async def check(self) -> None:
        await asyncio.gather(*(log.barrier() for log, _ in self._replicas))
        machines = [machine for _, machine in self._replicas]
        await eventually(
            lambda: all(machine.applied == machines[0].applied for machine in machines),
            "all replicas have applied the same entries",
        )
        written = machines[0].data
        assert len(set(written)) == len(written)
        assert self.acknowledged <= set(written)


async def test_no_writes_are_lost_when_etcd_leader_is_killed_under_load(cluster: EtcdCluster, tmp_path: Path) -> None:
    async with open_replicas(cluster, tmp_path, snapshot_every=300) as replicas:
        load = WriteLoad(replicas)
        for _ in range(2):
            await load.run_during(lambda: cluster.leader.kill())
            await load.check()
            await asyncio.to_thread(cluster.start)


async def test_compaction_and_defragmentation_under_load(cluster: EtcdCluster, tmp_path: Path) -> None:
    def fault() -> None:
        for member in cluster.members * 3:
            member.compact()
            member.defragment()

    async with open_replicas(cluster, tmp_path, snapshot_every=100) as replicas:
        load = WriteLoad(replicas)
        await load.run_during(fault)
        await load.check()


async def test_client_fails_over_from_a_hung_etcd_member(cluster: EtcdCluster, tmp_path: Path) -> None:
    """Pause the member that replica 0 uses, so that its connections stay open but silent."""
    frozen = cluster.members[0]
    async with open_replicas(cluster, tmp_path) as replicas:
        load = WriteLoad(replicas)
        try:
            await load.run_during(frozen.pause)
            await load.check()
        finally:
            frozen.resume()


async def test_requests_fail_without_etcd_quorum_and_recover_afterwards(cluster: EtcdCluster, tmp_path: Path) -> None:
    async with open_replicas(cluster, tmp_path, count=1, request_timeout=2) as [(log, machine)]:
        await log.propose(b"before")
        for member in cluster.members[1:]:
            await asyncio.to_thread(member.kill)
        with pytest.raises(Unavailable, match=r"etcd at .* is unavailable|timed out committing the change"):
            await log.propose(b"during")
        with pytest.raises(
            Unavailable, match=r"etcd at .* is unavailable|timed out reading the latest committed state"
        ):
            await log.barrier()
        await asyncio.to_thread(cluster.start)
        await propose_with_retry(log, b"after")
        assert [data for data in machine.data if data != b"during"] == [b"before", b"after"]


async def test_log_recovers_after_full_etcd_outage(cluster: EtcdCluster, tmp_path: Path) -> None:
    async with open_replicas(cluster, tmp_path, count=2, request_timeout=1) as replicas:
        (log, _), _ = replicas
        await log.propose(b"before", leading=True)
        await asyncio.to_thread(cluster.kill)
        # On a busy machine, the proposal's own timeout can expire before the client reports its more specific error.
        for _ in range(20):
            with pytest.raises(Unavailable) as failure:
                await log.propose(b"during")
            if "may still commit later" not in failure.value.message:
                break
        failure.match(r"etcd at http://127.0.0.1:\d+.*: check that it is running and has a quorum")
        async with asyncio.timeout(10):
            await log.wait_for_leadership(False)
        assert not log.is_leader()
        await asyncio.to_thread(cluster.start)
        load = WriteLoad(replicas)
        await load.run_during(lambda: None)
        await load.check()
        await eventually(lambda: any(replica.is_leader() for replica, _ in replicas))


def candidate_key_range(election: EtcdLeaderElection) -> tuple[bytes, bytes]:
    """Return the key range that holds the election's candidates."""
    return election._keys.election, prefix_end(election._keys.election)


async def test_revoked_lease_transfers_leadership(cluster: EtcdCluster, tmp_path: Path) -> None:
    async with open_replicas(cluster, tmp_path, count=2) as ((log, _), (other, _)):
        election = log._require_components().election
        assert log.is_leader()
        await election._client.revoke_lease(election._lease)
        async with asyncio.timeout(10):
            await other.wait_for_leadership(True)
            await log.wait_for_leadership(False)
        assert await other.propose(b"mine", leading=True) == 1
        with pytest.raises(Unavailable, match="no longer the leader"):
            await log.propose(b"not mine", leading=True)
        async with asyncio.timeout(10):
            while len((await election._client.range(*candidate_key_range(election))).kvs) != 2:  # noqa: ASYNC110 (there is no event to wait for)
                await asyncio.sleep(0.05)


LEADER_SCRIPT = """
import asyncio, sys
sys.path.insert(0, "")
from common.errors import Unavailable
from tests.harness.logs import Recorder, etcd_log

async def main():
    log = etcd_log(sys.argv[2:], sys.argv[1], "paused")
    async with log.run(Recorder()):
        for n in range(1_000_000):
            try:
                await log.propose(b"paused %d" % n, leading=True)
                print("paused", n, flush=True)
            except Unavailable as error:
                print("refused", flush=True)
                await asyncio.sleep(0.01)
asyncio.run(main())
"""


async def test_paused_leader_cannot_write_after_resuming(cluster: EtcdCluster, tmp_path: Path) -> None:
    command = [sys.executable, "-c", LEADER_SCRIPT, str(tmp_path), *cluster.urls]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:  # noqa: ASYNC220 - it does not wait
        assert process.stdout is not None
        try:
            line = await asyncio.to_thread(process.stdout.readline)
            assert line == b"paused 0\n"
            async with open_replicas(cluster, tmp_path, count=1) as [(log, machine)]:
                assert not log.is_leader()
                process.send_signal(signal.SIGSTOP)
                async with asyncio.timeout(15):
                    await log.wait_for_leadership(True)
                process.send_signal(signal.SIGCONT)
                acknowledged = await asyncio.to_thread(_read_until_rejected, process)
                for n in range(50):
                    await log.propose(b"new %d" % n, leading=True)
        finally:
            process.kill()
    assert machine.data[-50:] == [b"new %d" % n for n in range(50)]
    assert set(acknowledged) <= set(machine.data)


def _read_until_rejected(process: subprocess.Popen[bytes]) -> list[bytes]:
    """Return the entries that the process reported as written before its first rejected write."""
    assert process.stdout is not None
    lines = iter(process.stdout.readline, b"refused\n")
    return [line.strip() for line in lines if line.startswith(b"paused")]


@pytest.mark.parametrize("victim", [0, 1])
async def test_a_frozen_replica_catches_up(cluster: EtcdCluster, tmp_path: Path, victim: int) -> None:
    """The frozen replica misses snapshots and an etcd compaction, as the leader (0) or as a follower (1)."""
    command = [sys.executable, "-c", READER_SCRIPT, str(tmp_path), *cluster.urls]
    async with AsyncExitStack() as stack:
        process: subprocess.Popen[str] | None = None
        if victim == 0:
            process = await asyncio.to_thread(_start_reader, stack, command)
        [(log, machine)] = await stack.enter_async_context(open_replicas(cluster, tmp_path, count=1, snapshot_every=20))
        process = process or await asyncio.to_thread(_start_reader, stack, command)
        process.send_signal(signal.SIGSTOP)
        for n in range(200):
            await log.propose(b"%d" % n)
        async with asyncio.timeout(15):
            await log.wait_for_leadership(True)
        compactor = log._require_components().compactor
        for n in range(200, 300):
            await log.propose(b"%d" % n)
        await eventually(lambda: compactor.snapshots_taken >= 2)
        await asyncio.to_thread(_compact, cluster.members)
        process.send_signal(signal.SIGCONT)
        assert process.stdin is not None
        assert process.stdout is not None
        print(file=process.stdin, flush=True)
        output = await asyncio.to_thread(next, (line for line in process.stdout if line.startswith("[(")))
        assert output == repr(machine.applied) + "\n"


READER_SCRIPT = """
import asyncio, sys
sys.path.insert(0, "")
from tests.harness.logs import Recorder, etcd_log

async def main():
    log, machine = etcd_log(sys.argv[2:], sys.argv[1], "frozen"), Recorder()
    async with log.run(machine):
        print("ready", flush=True)
        await asyncio.to_thread(sys.stdin.readline)
        await log.barrier()
        print(machine.applied, flush=True)
asyncio.run(main())
"""


def _start_reader(stack: AsyncExitStack, command: list[str]) -> subprocess.Popen[str]:
    process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    stack.callback(process.communicate)
    stack.callback(process.kill)
    assert process.stdout is not None
    assert process.stdout.readline() == "ready\n"
    return process


def _compact(members: list[EtcdMember]) -> None:
    members[0].compact()
    for member in members:
        member.defragment()


async def propose_with_retry(log: EtcdLog, data: bytes) -> None:
    async with asyncio.timeout(20):
        while True:
            with suppress(Unavailable):
                await log.propose(data)
                return
