"""Tests three Raft nodes in real time on real disks. Only the network is simulated."""

import asyncio
import threading
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AbstractAsyncContextManager, nullcontext
from pathlib import Path
from random import Random
from unittest.mock import Mock

import msgspec
import pytest

from common.errors import Conflict, TooLarge, Unavailable
from manager.store.raft.core import InstallSnapshot, Message, RaftCore, RaftCoreSettings, RaftMemberConfig
from manager.store.raft.core.messages import Heartbeat
from manager.store.raft.node import RaftNode, RaftOptions
from manager.store.raft.storage import RaftStorage
from tests.harness import virtual_time
from tests.harness.logs import Recorder
from tests.harness.wait import eventually

replace = msgspec.structs.replace
IDS = ("a", "b", "c")
MAX_DISK_STALL = 60.0  # seconds
OPTIONS = RaftOptions(
    tick=0.005, timeout_ticks=400, snapshot_every=20, keep=5, core=RaftCoreSettings(election=20, heartbeat=4)
)


class Network:
    """Acts as every member's transport, delivering messages between running members that are not partitioned."""

    def __init__(self) -> None:
        self.nodes: dict[str, RaftNode] = {}
        self.cut: set[str] = set()

    def send(self, message: Message) -> None:
        asyncio.get_running_loop().call_soon(self._deliver, message)

    def run(
        self, incarnation: str, deliver: Callable[[Message], None], lost: Callable[[str], None]
    ) -> AbstractAsyncContextManager[None]:
        return nullcontext()

    def update_members(self, config: RaftMemberConfig) -> None:
        pass

    async def send_snapshot(self, message: InstallSnapshot, data: Iterator[bytes]) -> None:
        payload = b"".join(data)
        self.send(replace(message, snapshot=replace(message.snapshot, data=payload)))

    def _deliver(self, message: Message) -> None:
        node = self.nodes.get(message.to)
        if node is not None and not {message.sender, message.to} & self.cut:
            node.deliver(message)


class Group:
    def __init__(self, folder: Path) -> None:
        self.network = Network()
        self.machines: dict[str, Recorder] = {}
        self._directory = folder
        self._running: dict[str, tuple[asyncio.Task[None], RaftStorage]] = {}

    def start(self, id: str) -> None:
        storage, machine = RaftStorage(self._directory / id), Recorder()
        storage.lock_directory()
        durable = storage.load(RaftMemberConfig(voters=frozenset(IDS)))
        if durable.snapshot.index:
            machine.restore(durable.snapshot.index, durable.snapshot.data)
        node = RaftNode(RaftCore(id, durable, Random(), OPTIONS.core), storage, machine, self.network, OPTIONS)
        self.machines[id] = machine
        self.network.nodes[id] = node
        self._running[id] = asyncio.ensure_future(node.run()), storage

    async def stop(self, id: str) -> None:
        self.network.nodes.pop(id).stop()
        task, storage = self._running.pop(id)
        await task
        storage.close()

    def storage(self, id: str) -> RaftStorage:
        return self._running[id][1]

    async def leader(self, excluding: str = "") -> str:
        """Wait for and return the leader among the reachable members, excluding `excluding`."""
        reachable = {id: node for id, node in self.network.nodes.items() if id not in {*self.network.cut, excluding}}
        await eventually(lambda: any(node.is_leader() for node in reachable.values()))
        return next(id for id, node in reachable.items() if node.is_leader())

    async def followers(self) -> list[str]:
        leader = await self.leader()
        return [id for id in IDS if id != leader]

    async def wait_until_converged(self) -> None:
        await eventually(lambda: len({tuple(machine.applied) for machine in self.machines.values()}) == 1)


@pytest.fixture
async def group(tmp_path: Path) -> AsyncIterator[Group]:
    raft_group = Group(tmp_path)
    for id in IDS:
        raft_group.start(id)
    yield raft_group
    for id in list(raft_group.network.nodes):
        await raft_group.stop(id)


async def propose_entries(group: Group, id: str, count: int, name: Callable[[int], str] = str) -> None:
    node = group.network.nodes[id]
    await asyncio.gather(*(node.propose(name(n).encode()) for n in range(count)))


async def test_writes_through_any_member_reach_all(group: Group) -> None:
    await group.leader()
    for id in IDS:
        await propose_entries(group, id, 10, lambda n, id=id: f"{id}{n}")  # type: ignore[misc]
    await group.wait_until_converged()
    assert sorted(group.machines["a"].data) == sorted(f"{id}{n}".encode() for id in IDS for n in range(10))


async def test_rejection_error_reaches_proposer_on_follower(group: Group) -> None:
    follower = (await group.followers())[0]
    with pytest.raises(Conflict, match="bad one"):
        await group.network.nodes[follower].propose(b"bad one")


async def test_oversized_proposal_is_rejected(group: Group) -> None:
    with pytest.raises(TooLarge, match="change is too large: 40 MiB exceeds the limit"):
        await group.network.nodes[await group.leader()].propose(bytes(40 << 20))


async def test_leader_only_proposal_is_rejected_on_follower(group: Group) -> None:
    leader, followers = await group.leader(), await group.followers()
    await group.network.nodes[leader].propose(b"led", leading=True)
    with pytest.raises(Unavailable, match="no longer the leader"):
        await group.network.nodes[followers[0]].propose(b"not led", leading=True)
    await group.network.nodes[followers[0]].propose(b"passed on")
    await group.wait_until_converged()
    assert group.machines[leader].data == [b"led", b"passed on"]


async def propose_via_leader(group: Group, data: bytes, excluding: str = "") -> None:
    """Propose through the current leader, with retries because a busy machine can trigger an election at any time."""
    while True:
        try:
            await group.network.nodes[await group.leader(excluding)].propose(data, leading=True)
            return
        except Unavailable:
            continue


async def test_deposed_leader_rejects_leader_only_proposal(group: Group) -> None:
    leader, followers = await group.leader(), await group.followers()
    node = group.network.nodes[leader]
    late = asyncio.ensure_future(node.propose(b"late", leading=True))
    node.deliver(Heartbeat(followers[0], leader, 1000, 0))
    with pytest.raises(Unavailable, match="no longer the leader"):
        await late
    await propose_via_leader(group, b"next")
    await group.wait_until_converged()
    assert group.machines[leader].data == [b"next"]


async def test_follower_barrier_sees_acknowledged_writes(group: Group) -> None:
    leader, followers = await group.leader(), await group.followers()
    for number in range(20):
        await group.network.nodes[leader].propose(b"%d" % number)
        await group.network.nodes[followers[number % 2]].barrier()
        assert group.machines[followers[number % 2]].data[-1] == b"%d" % number


async def test_group_survives_leader_stop_and_old_leader_catches_up_by_snapshot(group: Group) -> None:
    old = await group.leader()
    await propose_entries(group, old, 5)
    await group.stop(old)
    new = await group.leader()
    for round in range(5):
        await propose_entries(group, new, 60, lambda n, round=round: f"later {round} {n}")  # type: ignore[misc]
    await eventually(lambda: group.network.nodes[new]._core.state.log.offset > 10)  # the old leader needs a snapshot
    group.start(old)
    await group.wait_until_converged()
    assert len(group.machines[old].data) == 305
    assert group.machines[old].restored > 0


async def test_partitioned_leader_steps_down_and_fails_pending_proposals(group: Group) -> None:
    old = await group.leader()
    group.network.cut = {old}
    lost = asyncio.ensure_future(group.network.nodes[old].propose(b"lost"))
    with pytest.raises(Unavailable, match="may still commit"):
        await lost
    await asyncio.wait_for(group.network.nodes[old].wait_for_leadership(False), 30)
    new = await group.leader()
    await propose_entries(group, new, 3)
    group.network.cut = set()
    await group.wait_until_converged()
    assert b"lost" not in group.machines[new].data


async def test_leader_with_stalled_disk_is_replaced_and_later_catches_up(
    group: Group, monkeypatch: pytest.MonkeyPatch
) -> None:
    old = await group.leader()
    storage, disk_resumed = group.storage(old), threading.Event()
    save = storage.save
    monkeypatch.setattr(storage, "save", lambda ready: disk_resumed.wait(MAX_DISK_STALL) and save(ready))
    try:
        with pytest.raises(Unavailable, match="may still commit"):
            await group.network.nodes[old].propose(b"stalled", leading=True)
        await propose_via_leader(group, b"next", excluding=old)
    finally:
        disk_resumed.set()
    await group.wait_until_converged()
    assert group.machines[old].data[-1] == b"next"


async def test_acknowledged_writes_survive_restart_of_all_members(group: Group) -> None:
    await propose_entries(group, await group.leader(), 50)
    for id in IDS:
        await group.stop(id)
    for id in IDS:
        group.start(id)
    await group.network.nodes["b"].barrier()
    assert len(group.machines["b"].data) == 50


def test_sole_member_stops_ticking_but_still_commits(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    storage = RaftStorage(tmp_path)
    storage.lock_directory()
    core = RaftCore("a", storage.load(RaftMemberConfig(voters=frozenset("a"))), Random(), OPTIONS.core)
    tick = Mock(wraps=core.tick)
    monkeypatch.setattr(core, "tick", tick)

    async def scenario(_: object) -> None:
        node = RaftNode(core, storage, Recorder(), Network(), OPTIONS)
        running = asyncio.ensure_future(node.run())
        await node.wait_for_leadership(True)
        await asyncio.sleep(1000 * OPTIONS.tick)
        assert tick.call_count < 100

        await node.propose(b"entry")
        await node.barrier()
        node.stop()
        await running

    virtual_time.run(scenario)
    storage.close()
