"""Tests how managers join a Raft group over mutual TLS."""

import asyncio
import shutil
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from manager.store.raft.core import RaftCoreSettings
from manager.store.raft.joining import join_raft_group, raft_join_route
from tests.harness.raft_group import OPTIONS, RaftGroup, TlsNetwork, node_id
from tests.harness.wait import eventually

IDS = ("a", "b", "c")


@pytest.fixture
async def network() -> AsyncIterator[TlsNetwork]:
    tls_network = TlsNetwork(*IDS)
    async with tls_network.run():
        yield tls_network


@pytest.fixture
async def group(tmp_path: Path, network: TlsNetwork) -> AsyncIterator[RaftGroup]:
    raft_group = RaftGroup(tmp_path, network)
    yield raft_group
    await raft_group.close()


async def start_member(group: RaftGroup, network: TlsNetwork, id: str, *, joins: bool = True) -> None:
    log = await group.start(id, joins=joins)
    network.routes[id] = [raft_join_route(log, node_id, lambda id, address: None)]


async def join(group: RaftGroup, network: TlsNetwork, id: str, *managers: str) -> None:
    addresses = [network.address(manager) for manager in managers]
    tls = network.tls[id]
    await join_raft_group(group.logs[id], network.address(id), lambda: addresses, lambda: tls.client)


async def test_manager_can_join_through_any_member(group: RaftGroup, network: TlsNetwork) -> None:
    await start_member(group, network, "a", joins=False)
    await start_member(group, network, "b")
    await join(group, network, "b", "a")
    await start_member(group, network, "c")
    await join(group, network, "c", "b")  # b is a follower and redirects to the leader
    assert [(m.id, m.voter) for m in group.logs["a"].members()] == [("a", True), ("b", True), ("c", True)]
    await join(group, network, "c")  # already a member, so no request is needed
    await group.write("c", b"x")


async def test_joining_manager_gets_snapshot_after_compaction(group: RaftGroup, network: TlsNetwork) -> None:
    await start_member(group, network, "a", joins=False)
    for _ in range(OPTIONS.snapshot_every):
        await group.write("a", b"x")
    await eventually(lambda: group.logs["a"]._require_node()._core.state.log.offset > 0)  # the log is compacted
    await start_member(group, network, "b")
    await join(group, network, "b", "a")
    assert group.machines["b"].restored > 0


async def test_join_retries_until_a_member_is_available(group: RaftGroup, network: TlsNetwork) -> None:
    await start_member(group, network, "b")
    joining = asyncio.ensure_future(join(group, network, "b", "c", "a"))
    await start_member(group, network, "a", joins=False)
    await joining
    await group.write("b", b"x")


async def test_manager_with_lost_disk_rejoins_as_new_incarnation(group: RaftGroup, network: TlsNetwork) -> None:
    await start_member(group, network, "a", joins=False)
    for id in ("b", "c"):
        await start_member(group, network, id)
        await join(group, network, id, "a")
    await group.write("b", b"x")
    await group.kill("c")
    shutil.rmtree(group.directory("c"))
    await start_member(group, network, "c")
    assert group.machines["c"].data == []
    await join(group, network, "c", "b")
    await group.wait_until_converged()
    assert group.machines["c"].data == [b"x"]


async def test_closed_connections_to_leader_trigger_election(tmp_path: Path, network: TlsNetwork) -> None:
    """The election timeout is one minute here, so only the closed connections can trigger the election."""
    options = replace(OPTIONS, tick=0.1, core=RaftCoreSettings(election=600, heartbeat=1))
    group = RaftGroup(tmp_path, network, options)
    await group.bootstrap("a", "b", "c")
    await group.kill("a")
    await group.write(await group.leader(), b"led by another")
    for id in list(group.logs):
        await group.kill(id)
