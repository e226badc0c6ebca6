"""Tests when the standby manager deposes the leader in etcd, and when it waits for the lease to expire."""

import pytest

from manager.store.etcd.standby import UNREACHABLE_TIMEOUT, Incumbent, Standby

LEADER = Incumbent("leader:1", b"key", 7, ["third:1"])


class StandbyHarness:
    """A fake election queue, clock and network."""

    def __init__(self) -> None:
        self.leader: Incumbent | None = LEADER
        self.deposed: list[Incumbent] = []
        self.now = 0.0
        self.answers: dict[str, bool | None] = {"leader:1": True, "third:1": True}
        self.heir = Standby(self, lambda: self.now, self.reach)

    def incumbent(self) -> Incumbent | None:
        return self.leader

    async def depose(self, leader: Incumbent) -> None:
        self.deposed.append(leader)

    async def reach(self, address: str) -> bool | None:
        return self.answers[address]

    async def look(self, after: float = 0.1, **answers: bool | None) -> list[Incumbent]:
        self.now += after
        self.answers |= {f"{name}:1": answer for name, answer in answers.items()}
        await self.heir.check_leader()
        return self.deposed


async def test_leader_that_refuses_connections_is_deposed_immediately() -> None:
    world = StandbyHarness()
    assert await world.look() == []
    assert await world.look(leader=False) == [LEADER]


async def test_a_silent_leader_is_deposed_after_a_second() -> None:
    world = StandbyHarness()
    assert await world.look() == []
    assert await world.look(leader=None) == []
    assert await world.look(after=UNREACHABLE_TIMEOUT) == [LEADER]


async def test_isolated_standby_does_not_depose_the_leader() -> None:
    world = StandbyHarness()
    await world.look()
    assert await world.look(after=UNREACHABLE_TIMEOUT, leader=None, third=None) == []
    assert await world.look(leader=True) == []
    assert await world.look(leader=None, third=True) == []  # the leader responded moments ago


@pytest.mark.parametrize("answer", [None, False])
async def test_leader_that_was_never_reachable_is_not_deposed(answer: bool | None) -> None:
    world = StandbyHarness()
    assert await world.look(after=UNREACHABLE_TIMEOUT, leader=answer) == []


async def test_only_the_next_candidate_deposes_the_leader() -> None:
    world = StandbyHarness()
    await world.look()
    world.leader = None
    assert await world.look(after=UNREACHABLE_TIMEOUT, leader=False) == []
