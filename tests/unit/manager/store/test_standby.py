"""Tests when the standby manager deposes the leader in etcd, and when it waits for the lease to expire."""

import pytest

from manager.store.etcd.standby import UNREACHABLE_TIMEOUT, IncumbentLeader, StandbyLeaderMonitor

LEADER = IncumbentLeader("leader:1", b"key", 7, ["third:1"])


class StandbyHarness:
    """A fake election queue, clock and network."""

    def __init__(self) -> None:
        self.leader: IncumbentLeader | None = LEADER
        self.deposed: list[IncumbentLeader] = []
        self.now = 0.0
        self.reachability: dict[str, bool | None] = {"leader:1": True, "third:1": True}
        self.standby = StandbyLeaderMonitor(self, lambda: self.now, self.probe)

    def incumbent(self) -> IncumbentLeader | None:
        return self.leader

    async def depose(self, leader: IncumbentLeader) -> None:
        self.deposed.append(leader)

    async def probe(self, address: str) -> bool | None:
        return self.reachability[address]

    async def poll(self, after: float = 0.1, **results: bool | None) -> list[IncumbentLeader]:
        self.now += after
        self.reachability |= {f"{name}:1": reachable for name, reachable in results.items()}
        await self.standby.depose_leader_if_down()
        return self.deposed


async def test_leader_that_refuses_connections_is_deposed_immediately() -> None:
    harness = StandbyHarness()
    assert await harness.poll() == []
    assert await harness.poll(leader=False) == [LEADER]


async def test_a_silent_leader_is_deposed_after_a_second() -> None:
    harness = StandbyHarness()
    assert await harness.poll() == []
    assert await harness.poll(leader=None) == []
    assert await harness.poll(after=UNREACHABLE_TIMEOUT) == [LEADER]


async def test_isolated_standby_does_not_depose_the_leader() -> None:
    harness = StandbyHarness()
    await harness.poll()
    assert await harness.poll(after=UNREACHABLE_TIMEOUT, leader=None, third=None) == []
    assert await harness.poll(leader=True) == []
    assert await harness.poll(leader=None, third=True) == []  # the leader responded moments ago


@pytest.mark.parametrize("reachable", [None, False])
async def test_leader_that_was_never_reachable_is_not_deposed(reachable: bool | None) -> None:
    harness = StandbyHarness()
    assert await harness.poll(after=UNREACHABLE_TIMEOUT, leader=reachable) == []


async def test_only_the_next_candidate_deposes_the_leader() -> None:
    harness = StandbyHarness()
    await harness.poll()
    harness.leader = None
    assert await harness.poll(after=UNREACHABLE_TIMEOUT, leader=False) == []
