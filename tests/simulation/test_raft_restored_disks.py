"""Tests Raft groups in which disks return to an earlier state, in situations that random runs rarely reach."""

from itertools import count, islice
from unittest.mock import Mock

import pytest

from manager.store.raft.core import DivergedLogError, election, replication
from tests.simulation.raft_member import Member, encode
from tests.simulation.raft_world import RaftWorld

pytestmark = pytest.mark.long

SEEDS = list(islice((seed for seed in count() if len(RaftWorld(seed).members) == 3), 8))


def start_group(seed: int) -> tuple[RaftWorld, Member, list[Member]]:
    """Return a healthy group of three, its leader and its followers."""
    world = RaftWorld(seed)
    world.snapshot_every = 1000
    world.recover()
    for member in world.members.values():
        member.tick_every = 10
    world.run(500)
    (leader,) = (member for member in world.members.values() if member.is_leader)
    return world, leader, [member for member in world.members.values() if member is not leader]


def commit_writes(world: RaftWorld) -> None:
    for _ in range(5):
        world.write()
        world.run(100)


def restore_former_leader(seed: int) -> None:
    """Restore a disk with entries that never committed, and that a later leader has replaced."""
    world, leader, followers = start_group(seed)
    world.cut = {(leader.id, follower.id) for follower in followers}
    assert leader.core is not None
    leader.core.propose([encode(["x", -number]) for number in range(1, 20)])
    leader.pump()
    world.run(20)
    leader.copy_disk()
    world.run(1000)
    world.heal()
    commit_writes(world)

    leader.restore_disk()
    leader.start()
    world.run(500)
    assert leader.machine.applied_at == followers[0].machine.applied_at


def restore_followers(seed: int) -> tuple[RaftWorld, Member]:
    """Start both followers from earlier copies while the leader is down, and return that leader."""
    world, leader, followers = start_group(seed)
    for follower in followers:
        follower.copy_disk()
    commit_writes(world)
    leader.crash()
    world.run(20)  # lets its last messages arrive
    for follower in followers:
        follower.restore_disk()
        follower.start()
    return world, leader


def restart_with_restored_majority() -> None:
    for seed in SEEDS:
        world, leader = restore_followers(seed)
        leader.start()
        world.run(1000)
        assert not world.lost_writes()


@pytest.mark.parametrize("seed", SEEDS)
def test_restored_former_leader_catches_up_in_an_idle_group(seed: int) -> None:
    restore_former_leader(seed)


def test_simulation_detects_heartbeats_that_commit_unverified_entries(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(replication, "_commit_from_heartbeat", lambda state, index: state.commit_to(index))
    with pytest.raises(AssertionError, match="different entr"):
        restore_former_leader(SEEDS[0])


def test_restored_majority_elects_the_member_with_the_newest_log() -> None:
    restart_with_restored_majority()


def test_simulation_detects_a_restored_majority_that_does_not_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(election, "_has_enough_votes", lambda state: sum(state.votes.values()) >= state.config.quorum)
    with pytest.raises(AssertionError, match="lacks the committed entry"):
        restart_with_restored_majority()


def test_member_keeps_its_newer_log_if_a_restored_majority_went_ahead(monkeypatch: pytest.MonkeyPatch) -> None:
    world, newest = restore_followers(SEEDS[0])
    entries = [*newest.disk.entries]
    # The history forks here, which the safety checks would report first.
    monkeypatch.setattr(world, "validate", lambda: None)
    monkeypatch.setattr(world.checks, "apply", lambda entry, term: None)
    world.run(1500)

    newest.start()
    with pytest.raises(DivergedLogError):
        world.run(500)
    assert newest.disk.entries == entries


def restart_members(world: RaftWorld, members: list[Member]) -> None:
    for member in members:
        member.crash()
    world.run(20)
    for member in members:
        member.start()
    world.run(1500)


@pytest.mark.parametrize("snapshot_every", [3, 1000])
@pytest.mark.parametrize("seed", SEEDS)
def test_member_keeps_its_log_if_a_longer_history_reuses_its_terms(
    seed: int, snapshot_every: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    world, absent, restored = start_group(seed)
    for member in restored:
        member.copy_disk()
    restart_members(world, [absent, *restored])
    commit_writes(world)
    absent.crash()
    world.run(20)
    entries = [*absent.disk.entries]

    monkeypatch.setattr(world, "validate", lambda: None)
    monkeypatch.setattr(world, "checks", Mock())
    monkeypatch.setattr(world.history, "record_write", Mock())
    world.snapshot_every = snapshot_every
    for member in restored:
        member.restore_disk()
    restart_members(world, restored)
    for _ in range(6):
        commit_writes(world)
    restart_members(world, restored)

    world.snapshot_every = 1000
    absent.start()
    with pytest.raises(DivergedLogError):
        world.run(500)
    assert absent.disk.entries == entries
