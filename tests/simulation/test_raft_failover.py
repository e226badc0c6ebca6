"""Tests how long a Raft group with default settings needs to replace a leader that lost power. Time is in virtual milliseconds."""

import statistics
from itertools import product

import pytest

from manager.store.raft.core import Message, RaftCoreSettings, RaftMemberConfig
from tests.simulation.raft_member import Member
from tests.simulation.raft_world import MEMBER_IDS, RaftWorld

TICK = 100
SEEDS = range(60)


class OrderedWorld(RaftWorld):
    """Delivers every message, in order, as a connection does. Each link has its own latency."""

    def __init__(self, seed: int, longest_delay: int) -> None:
        super().__init__(seed)
        self._delays = {link: self.rng.randint(1, longest_delay) for link in product(MEMBER_IDS, repeat=2)}

    def transmit(self, message: Message) -> None:
        self.after(self._delays[message.sender, message.to], None, lambda: self._arrive(message, "first", "first"))


def start_group(seed: int, size: int, longest_delay: int) -> tuple[RaftWorld, Member]:
    """Return a healthy group and its leader, at a random point between two heartbeats."""
    world = OrderedWorld(seed, longest_delay)
    for member in world.members.values():
        member.crash()
    config = RaftMemberConfig(frozenset(MEMBER_IDS[:size]), incarnations=dict.fromkeys(MEMBER_IDS[:size], "first"))
    world.members = {id: Member(world, id, config, world.rng) for id in config.members}
    for member in world.members.values():
        assert member.core is not None
        member.core.state.settings = RaftCoreSettings()
        member.tick_every, member.disk_delay = TICK, 5
        world.run(world.rng.randrange(TICK))  # staggers the members' ticks
    while not (leader := find_leader(world)):
        world.run(TICK)
    world.run(world.rng.randrange(5 * TICK, 8 * TICK))
    return world, leader


def find_leader(world: RaftWorld) -> Member | None:
    """Return the member that has committed an entry as leader, if there is one."""
    for member in world.members.values():
        if member.core and member.is_leader and member.core.state.log.commit >= member.core.state.first_index:
            return member
    return None


def time_failover(seed: int, size: int, longest_delay: int) -> int:
    world, leader = start_group(seed, size, longest_delay)
    leader.crash()
    started = world.now
    while not find_leader(world):
        world.run(10)
    return world.now - started


@pytest.mark.parametrize(("size", "longest_delay"), [(3, 5), (3, 200), (5, 5)])
def test_slowest_failover_is_close_to_the_median(size: int, longest_delay: int) -> None:
    times = [time_failover(seed, size, longest_delay) for seed in SEEDS]
    assert min(times) >= 9 * TICK, "a leader that stalls briefly would be replaced"
    assert max(times) <= 1.5 * statistics.median(times)
