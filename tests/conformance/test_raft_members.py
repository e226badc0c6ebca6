"""Tests Raft membership changes and failures in real time on real disks, over in-process calls and over mutual TLS."""

import asyncio
import shutil
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from common.errors import Conflict, Unavailable
from manager.store.raft import compactor
from manager.store.raft.core import RaftCoreSettings
from manager.store.raft.core.messages import Append
from manager.store.raft.peers import peers
from tests.harness.ports import free_port
from tests.harness.raft_group import OPTIONS, InProcessNetwork, Network, RaftGroup, TlsNetwork
from tests.harness.wait import eventually

# The election timeout is one minute, so a stalled test process does not change the leader.
without_election_timeouts = pytest.mark.parametrize(
    "group", [replace(OPTIONS, core=RaftCoreSettings(election=6000, heartbeat=4))], ids=["stable"], indirect=True
)


@pytest.fixture(params=["calls", "tls"])
async def network(request: pytest.FixtureRequest) -> AsyncIterator[Network]:
    if request.param == "calls":
        yield InProcessNetwork()
        return
    network = TlsNetwork("a", "b", "c", "d")
    async with network.run():
        yield network


@pytest.fixture
async def group(request: pytest.FixtureRequest, tmp_path: Path, network: Network) -> AsyncIterator[RaftGroup]:
    raft_group = RaftGroup(tmp_path, network, getattr(request, "param", OPTIONS))
    yield raft_group
    network.cut = set()
    await raft_group.close()


def numbered_entries(name: str, count: int) -> list[bytes]:
    return [f"{name} {n}".encode() for n in range(count)]


async def test_group_grows_from_one_to_three_and_replicates_all_entries(group: RaftGroup) -> None:
    await group.start("a")
    await group.write("a", *numbered_entries("early", 50))  # compacts the log, so new members need a snapshot
    await group.join("b")
    await group.join("c")
    await group.write("c", *numbered_entries("late", 10))
    await group.wait_until_converged()
    assert sorted(group.machines["c"].data) == sorted(numbered_entries("early", 50) + numbered_entries("late", 10))
    members = group.logs["a"].members()
    assert [(m.id, m.address, m.voter, m.leader, m.reachable) for m in members] == [
        ("a", group.address("a"), True, True, True),
        ("b", group.address("b"), True, False, True),
        ("c", group.address("c"), True, False, True),
    ]
    await eventually(lambda: group.logs["b"].members()[2].voter)
    assert group.logs["b"].leader == "a"


async def test_follower_forwards_many_large_concurrent_proposals(
    group: RaftGroup, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(peers, "MAX_FRAME_BYTES", 4 << 20)  # frame size limit
    await group.bootstrap("a", "b")
    [follower] = await group.followers()
    await group.write(follower, *(b"%d" % n + bytes(1 << 19) for n in range(16)))
    await group.wait_until_converged()
    assert len(group.machines["a"].data) == 16


async def test_large_entries_trigger_early_snapshot_and_compaction(
    group: RaftGroup, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(compactor, "SNAPSHOT_LOG_BYTES", 1 << 20)
    await group.bootstrap("a", "b")
    for n in range(10):  # too few entries to trigger a snapshot by count
        await group.write("a", b"%d" % n + bytes(1 << 18))
    await eventually(lambda: all(log.stats().snapshot > 0 for log in group.logs.values()))
    assert all(log._require_node()._core.state.log.offset > 0 for log in group.logs.values())


async def test_joining_member_has_no_config_or_leadership_until_added(group: RaftGroup) -> None:
    log = await group.start("b", joins=True)
    assert not log.is_leader()
    assert log.members() == []
    joined = asyncio.ensure_future(log.wait_until_joined())
    await group.start("a")
    await group.logs["a"].add("b", group.address("b"), log.incarnation)
    await joined
    await log.barrier()


async def test_readding_member_only_updates_address(group: RaftGroup) -> None:
    await group.bootstrap("a", "b")
    before = group.logs["a"].stats().last
    await group.logs["a"].add("b", group.address("b"), group.logs["b"].incarnation)
    assert group.logs["a"].stats().last == before
    await group.logs["a"].add("b", "elsewhere.example:2377", group.logs["b"].incarnation)
    assert group.logs["a"].members()[1].address == "elsewhere.example:2377"


async def test_only_the_leader_changes_members(group: RaftGroup) -> None:
    await group.bootstrap("a", "b", "c")
    for change in (group.logs["b"].add("d", "d.example:2377", "x"), group.logs["b"].remove("c")):
        with pytest.raises(Unavailable, match="is not the leader"):
            await change


async def test_proposals_commit_while_learner_is_unreachable(group: RaftGroup) -> None:
    await group.bootstrap("a", "b")
    adding = asyncio.ensure_future(group.logs["a"].add("c", f"127.0.0.1:{free_port()}", "not there"))
    await eventually(lambda: len(group.logs["a"].members()) == 3)
    await group.write("b", *numbered_entries("meanwhile", 20))
    assert not adding.done()
    assert not group.logs["a"].members()[2].voter
    adding.cancel()
    await group.logs["a"].remove("c")
    assert [m.id for m in group.logs["a"].members()] == ["a", "b"]


async def test_adding_unreachable_member_gives_clear_error(group: RaftGroup, monkeypatch: pytest.MonkeyPatch) -> None:
    await group.start("a")
    monkeypatch.setattr(group.logs["a"]._require_node().membership, "_stall_timeout", 20)
    address = f"127.0.0.1:{free_port()}"
    with pytest.raises(Unavailable, match=f"manager c at {address} is not receiving the Raft log"):
        await group.logs["a"].add("c", address, "not there")
    assert not group.logs["a"].members()[1].voter


async def test_removing_follower_is_idempotent(group: RaftGroup) -> None:
    await group.bootstrap("a", "b", "c")
    await group.logs["a"].remove("c")
    await group.logs["a"].remove("c")
    await group.stop("c")
    await group.write("b", b"x")
    assert [m.id for m in group.logs["a"].members()] == ["a", "b"]


@without_election_timeouts
async def test_leader_transfers_leadership_before_removal(group: RaftGroup) -> None:
    await group.bootstrap("a", "b", "c")
    with pytest.raises(Unavailable, match="the new leader can now remove it"):
        await group.logs["a"].remove("a")
    new = await group.leader("b", "c")
    await group.logs[new].remove("a")
    await group.stop("a")
    await group.write(new, b"x")
    assert [m.id for m in group.logs[new].members()] == ["b", "c"]
    for id in "bc":  # a graceful stop would wait for the election timeout
        await group.kill(id)


@without_election_timeouts
async def test_two_member_group_shrinks_to_one_by_removing_leader(group: RaftGroup) -> None:
    await group.bootstrap("a", "b")
    with pytest.raises(Unavailable):
        await group.logs["a"].remove("a")
    await group.leader("b")
    await group.logs["b"].remove("a")
    await group.stop("a")
    await group.write("b", b"alone")


async def test_last_manager_cannot_be_removed(group: RaftGroup) -> None:
    await group.start("a")
    with pytest.raises(Conflict, match="cannot remove a, the last manager"):
        await group.logs["a"].remove("a")


async def test_a_removal_that_would_lose_the_quorum_is_refused(group: RaftGroup, network: Network) -> None:
    await group.bootstrap("a", "b", "c")
    network.cut = {"c"}
    await eventually(lambda: not group.logs["a"].members()[2].reachable)
    with pytest.raises(
        Conflict, match=r"removing manager b would cause a loss of quorum \(only 1 of the 2 remaining managers"
    ):
        await group.logs["a"].remove("b")
    await group.logs["a"].remove("c")
    await group.write("a", b"two are left")


async def test_availability_check_fails_only_without_a_quorum(group: RaftGroup, network: Network) -> None:
    await group.bootstrap("a", "b", "c")
    leader = await group.leader()
    follower, _ = await group.followers()
    network.cut = {leader}

    during_election = asyncio.create_task(group.logs[follower].check_available(60))
    with pytest.raises(Unavailable, match="does not have a leader"):
        await group.logs[leader].check_available(0.1)
    await during_election


async def test_graceful_stop_transfers_leadership_immediately(group: RaftGroup) -> None:
    await group.bootstrap("a", "b", "c")
    term = group.logs["a"].stats().term
    await group.stop("a")
    assert any(log.stats().term == term + 1 for log in group.logs.values()), (
        "no election started before the old leader stopped"
    )
    await group.write(await group.leader(), b"x")


async def test_member_with_lost_disk_must_be_readded(group: RaftGroup) -> None:
    await group.bootstrap("a", "b", "c")
    await group.write("a", *numbered_entries("kept", 30))
    await group.stop("c")
    shutil.rmtree(group.directory("c"))
    log = await group.start("c", joins=True)
    await group.write("a", b"while c knows nothing")
    assert group.machines["c"].data == [], "a member with an empty disk must not participate under its old incarnation"
    await group.logs["a"].add("c", group.address("c"), log.incarnation)
    await group.wait_until_converged()
    assert len(group.machines["c"].data) == 31


async def test_new_member_catches_up_during_continuous_compaction(group: RaftGroup) -> None:
    await group.start("a")
    await group.write("a", *numbered_entries("early", 200))

    async def write() -> None:
        for number in range(100_000):
            await group.logs["a"].propose(b"busy %d" % number)

    writing = asyncio.ensure_future(write())
    before = group.logs["a"].stats().snapshot
    for id in ("b", "c"):
        await asyncio.wait_for(group.join(id), 30)
    await eventually(lambda: group.logs["a"].stats().snapshot > before)
    writing.cancel()
    await group.logs["a"].barrier()
    await group.wait_until_converged()


async def test_a_lost_disk_cannot_be_replaced_without_a_quorum(group: RaftGroup) -> None:
    await group.bootstrap("a", "b")
    await group.stop("b")
    shutil.rmtree(group.directory("b"))
    log = await group.start("b", joins=True)
    with pytest.raises((Conflict, Unavailable)):
        await group.logs["a"].add("b", group.address("b"), log.incarnation)


async def test_force_new_cluster_keeps_data_and_ignores_former_members(group: RaftGroup, network: Network) -> None:
    await group.bootstrap("a", "b", "c")
    await group.write("b", *numbered_entries("acknowledged", 30))
    await group.wait_until_converged()
    network.cut = {"a", "b"}
    await group.stop("c")
    log = await group.start("c", force_new=True)
    assert log.is_leader()
    assert sorted(group.machines["c"].data) == sorted(numbered_entries("acknowledged", 30))
    assert [(m.id, m.voter) for m in log.members()] == [("c", True)]
    # The former members return and must not disrupt the new cluster.
    network.cut = set()
    await group.leader("a", "b")
    await group.write("c", *numbered_entries("alone", 30))
    assert log.is_leader()
    await group.stop("c")
    restarted = await group.start("c")
    assert restarted.is_leader()
    assert len(group.machines["c"].data) == 60


async def test_members_can_join_after_force_new_cluster(group: RaftGroup) -> None:
    await group.bootstrap("a", "b", "c")
    await group.write("a", b"x")
    for id in ("a", "b", "c"):
        await group.stop(id)
    await group.start("b", force_new=True)
    for id in ("a", "c"):
        shutil.rmtree(group.directory(id))
        await group.join(id)
    await group.write("c", b"y")
    await group.wait_until_converged()
    assert group.machines["a"].data == [b"x", b"y"]


async def test_member_reports_raft_stats(group: RaftGroup) -> None:
    await group.bootstrap("a", "b")
    await group.write("b", *numbered_entries("x", 60))
    stats = group.logs["a"].stats()
    assert (stats.leader, stats.pending_proposals) == ("a", 0)
    assert stats.applied == stats.commit == stats.last > 60
    assert stats.log_bytes > 0
    await eventually(lambda: group.logs["a"].stats().snapshot > 0 and group.logs["a"].stats().snapshot_bytes > 0)


# -- bugs found in other Raft implementations


async def test_group_survives_kill_and_restart_of_each_member(group: RaftGroup) -> None:
    await group.bootstrap("a", "b", "c")
    acknowledged = []
    for id in ("a", "b", "c"):
        await group.kill(id)
        survivors = [other for other in ("a", "b", "c") if other != id]
        leader = await group.leader(*survivors)
        entries = numbered_entries(f"without {id}", 30)  # enough that the returning member needs a snapshot
        await group.write(next(other for other in survivors if other != leader), *entries)
        acknowledged += entries
        await group.start(id)
        await group.wait_until_converged()
    assert sorted(group.machines["a"].data) == sorted(acknowledged)


async def test_new_leader_commits_after_leader_is_killed(group: RaftGroup) -> None:
    """Leaders are killed until the quorum is lost. (raftos never committed again after losing a leader.)"""
    await group.bootstrap("a", "b", "c", "d")
    for _ in range(2):
        old = await group.leader()
        await group.write(old, f"led by {old}".encode())
        await group.kill(old)
        if len(group.logs) == 3:
            await group.write(await group.leader(), b"one is dead")
    assert len(group.logs) == 2


async def test_two_of_four_commit_nothing(group: RaftGroup, network: Network) -> None:
    await group.bootstrap("a", "b", "c", "d")
    await group.write("a", b"all are there")
    await group.wait_until_converged()
    await group.kill("c")
    await group.kill("d")
    waiting = [asyncio.ensure_future(group.logs[id].propose(b"half")) for id in ("a", "b")]
    done, _ = await asyncio.wait(waiting, timeout=1.0)  # five election timeouts
    assert all(isinstance(proposal.exception(), Unavailable) for proposal in done)
    assert group.machines["a"].data == group.machines["b"].data == [b"all are there"]
    await eventually(lambda: not any(log.is_leader() for log in group.logs.values()))
    await group.start("c")
    await group.write(await group.leader(), b"three of four")
    await asyncio.gather(*waiting, return_exceptions=True)


async def test_partitioned_minority_neither_commits_nor_reads(group: RaftGroup, network: Network) -> None:
    await group.bootstrap("a", "b", "c")
    old = await group.leader()
    network.cut = {old}
    lost = asyncio.ensure_future(group.logs[old].propose(b"lost"))
    reading = asyncio.ensure_future(group.logs[old].barrier())
    assert group.logs[old].is_leader(), "the leader has not detected the partition yet"
    confirming = asyncio.ensure_future(group.logs[old].confirm_leadership())
    new = await group.leader(*(id for id in group.logs if id != old))
    await group.write(new, b"kept")
    with pytest.raises(Unavailable):
        await lost
    assert not reading.done()
    network.cut = set()
    await reading
    with pytest.raises(Unavailable):
        await confirming
    assert group.machines[old].data == [b"kept"]
    await group.wait_until_converged()


async def test_barrier_sees_writes_acknowledged_by_other_members(group: RaftGroup) -> None:
    await group.bootstrap("a", "b", "c")
    for number in range(12):
        writer, reader = "abc"[number % 3], "abc"[(number + 1) % 3]
        await group.logs[writer].propose(b"%d" % number)
        await group.logs[reader].barrier()
        assert group.machines[reader].data[-1] == b"%d" % number


@pytest.mark.parametrize("ids", ["ab", "abc"])
@without_election_timeouts
async def test_member_with_restored_disk_catches_up(group: RaftGroup, ids: str) -> None:
    await group.bootstrap(*ids)
    await group.stop("b")
    shutil.copytree(group.directory("b"), group.directory("copy"))
    await group.start("b")
    await group.write("a", *numbered_entries("later", 5))
    await group.wait_until_converged()

    await group.stop("b")
    shutil.rmtree(group.directory("b"))
    group.directory("copy").rename(group.directory("b"))
    await group.start("b")
    await eventually(lambda: len(group.machines["b"].data) == 5)
    await group.kill("a")  # a graceful stop would hand leadership around, and wait for the long timeout


async def test_member_that_responds_but_stores_nothing_is_unreachable(
    group: RaftGroup, monkeypatch: pytest.MonkeyPatch
) -> None:
    await group.bootstrap("a", "b", "c")
    core = group.logs["c"]._require_node()._core
    step = core.step

    def reachability() -> list[bool]:
        return [member.reachable for log in group.logs.values() if log.is_leader() for member in log.members()]

    with monkeypatch.context() as patch:
        patch.setattr(core, "step", lambda message: None if isinstance(message, Append) else step(message))
        await group.write("a", b"not stored by c")
        await eventually(lambda: reachability() == [True, True, False])
    await eventually(lambda: reachability() == [True, True, True])
