"""Tests Raft under combined faults: invariants hold after each step, no acknowledged write is lost, and the group recovers.

SHOAL_RAFT_SEEDS sets the number of seeds to try, and SHOAL_RAFT_SEED runs a single seed.
"""

import os

import pytest

from tests.simulation.raft_world import RaftWorld

pytestmark = pytest.mark.long

SEED_COUNT = int(os.environ.get("SHOAL_RAFT_SEEDS", "400"))
STEPS = 150
SEEDS_PER_TEST = 20


def simulate_seed(seed: int) -> RaftWorld:
    world = RaftWorld(seed)
    try:
        world.run(500)
        world.run_random_steps(STEPS)
        world.recover()
        world.restore_disk()  # without further faults, no election repairs the member by chance
        world.recover()
        assert not world.lost_writes(), "acknowledged writes were lost"
    except AssertionError as failure:
        raise AssertionError(f"seed {seed}, time {world.now}: {failure}") from failure
    return world


@pytest.mark.parametrize("first", range(0, SEED_COUNT, SEEDS_PER_TEST))
def test_raft_is_safe_and_recovers_under_random_faults(first: int) -> None:
    if "SHOAL_RAFT_SEED" in os.environ:
        simulate_seed(int(os.environ["SHOAL_RAFT_SEED"]))
        return
    worlds = [simulate_seed(seed) for seed in range(first, min(first + SEEDS_PER_TEST, SEED_COUNT))]
    assert sum(len(world.history.acknowledged) for world in worlds) > 10 * len(worlds), "too few writes were committed"
    assert sum(world.history.reads for world in worlds) > len(worlds), "too few reads completed"


def test_simulation_is_deterministic_for_a_seed() -> None:
    first, second = simulate_seed(7), simulate_seed(7)
    assert first.now == second.now
    assert first.checks.applied == second.checks.applied
