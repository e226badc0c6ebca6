"""Tests that a failover loses few writes: after any partition, and if a replica has fallen behind."""

from itertools import combinations
from pathlib import Path

import pytest

from manager.loops.volumes import failover_decision
from tests.simulation.fencing_faults import (
    FAILING,
    OUTDATED,
    FaultInjector,
    about,
    seconds_until_failover,
    simulate,
    start_world,
)
from tests.simulation.fencing_world import MANAGERS, NODES, FencingWorld

pytestmark = pytest.mark.long

MAX_WRITE_SECONDS = 5  # after a partition
HOSTS = (*MANAGERS, *NODES)
SIDES = [
    ("a", *MANAGERS[:manager_count], *replicas)
    for manager_count in range(len(MANAGERS) + 1)
    for replica_count in range(len(NODES))
    for replicas in combinations(NODES[1:], replica_count)
]


def split(world: FencingWorld, side: tuple[str, ...]) -> None:
    world.cut = {(x, y) for x in HOSTS for y in HOSTS if (x in side) != (y in side)}


@pytest.mark.parametrize("side", SIDES, ids="-".join)
def test_primary_pauses_exactly_if_the_other_side_could_fail_over(side: tuple[str, ...], tmp_path: Path) -> None:
    world = start_world(tmp_path, ["60s", "60s"])
    writer = world.workers[0].writer
    split(world, side)
    simulate(world, MAX_WRITE_SECONDS, faults=False)

    other_side = {*HOSTS} - {*side}
    could_fail_over = len(other_side & {*MANAGERS}) >= 2 and bool(other_side & {*NODES})
    assert bool(writer.suspended_epochs) == could_fail_over


@pytest.mark.parametrize(("seconds", "failovers"), [(30, 0), (80, 1)])
def test_writer_on_the_minority_side_resumes_unless_it_was_replaced(
    seconds: int, failovers: int, tmp_path: Path
) -> None:
    world = start_world(tmp_path, ["60s", "60s"])
    writer = world.workers[0].writer
    split(world, ("a", "m1"))
    simulate(world, seconds, faults=False)
    world.cut.clear()
    simulate(world, 20, faults=False)

    assert world.failovers == failovers
    assert (world.workers[0].writer is writer) == (not failovers)
    assert [worker.is_writing for worker in world.workers].count(True) == 1


def fail_with_report(directory: Path, lag) -> FencingWorld:
    """Report the lag for one volume of the group, then isolate the primary and replace the leader."""
    world = start_world(directory, ["15s", "15s"])
    world.workers[0].replica_lags = {"logs": {"b": lag, "c": lag}}
    simulate(world, 5, faults=False)
    FaultInjector(world).isolate_primary()
    for manager in world.managers:
        world.generations[manager.name] += 1
        manager.start()
    return world


@pytest.mark.parametrize(("lag", "expected"), [(FAILING, about(75)), (OUTDATED, None)], ids=["failing", "outdated"])
def test_reported_lag_delays_the_whole_group_under_a_new_leader(lag, expected, tmp_path: Path) -> None:
    assert seconds_until_failover(fail_with_report(tmp_path, lag), 100) == expected


def test_simulation_detects_the_promotion_of_an_outdated_replica(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(failover_decision, "is_replica_outdated", lambda *_: False)
    with pytest.raises(AssertionError, match="an outdated replica of logs"):
        seconds_until_failover(fail_with_report(tmp_path, OUTDATED), 100)
