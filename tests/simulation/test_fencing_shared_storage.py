"""Tests that shared storage never has two writers, although a leased one is replaced without its node's report."""

from pathlib import Path

import pytest

from manager.loops.tasks import silence_decision
from tests.simulation.fencing_faults import about, manager_links, simulate
from tests.simulation.shared_storage_world import SharedStorageWorld
from worker.storage.fencing import task_leases

pytestmark = pytest.mark.long


@pytest.mark.parametrize("seed", range(6))
def test_shared_storage_never_has_two_writers(seed: int, tmp_path: Path) -> None:
    world = SharedStorageWorld(seed, tmp_path)
    world.workers[0].is_old_release = seed % 3 == 0
    for _ in range(10):
        simulate(world, 60)
        if world.rng.random() < 0.3:
            world.change_lease()
    world.cut.clear()
    simulate(world, 120, faults=False)
    assert sum(bool(worker.shared_writer) for worker in world.shared_workers) == 1


def seconds_until_replacement(directory: Path, fault: str, *, is_old_release: bool = False) -> float | None:
    world = SharedStorageWorld(1, directory)
    world.max_delay = 0.0
    worker = world.find_worker(world.task.node_id)
    worker.is_old_release = is_old_release
    simulate(world, 15, faults=False)

    start = world.now
    if fault == "cut":
        world.cut = manager_links(worker.name)
    else:
        worker.start()
        worker.hung_until = float("inf")
    while not world.replacements and world.now < start + 100:
        simulate(world, 1, faults=False)
    return world.now - start if world.replacements else None


@pytest.mark.parametrize("fault", ["cut", "dead daemon"])
@pytest.mark.parametrize(("is_old_release", "expected"), [(False, about(60)), (True, None)])
def test_only_a_confirmed_lease_ends_the_wait(fault: str, is_old_release: bool, expected, tmp_path: Path) -> None:
    assert seconds_until_replacement(tmp_path, fault, is_old_release=is_old_release) == expected


@pytest.mark.parametrize(
    ("override", "is_old_release"),
    [
        ((silence_decision, "has_confirmed_lease", lambda task, node: bool(task.lease_id)), True),
        ((silence_decision, "LEASE_TIMEOUT", 45.0), False),
        ((task_leases, "TASK_LEASE_DURATION", 70.0), False),
    ],
    ids=["an unconfirmed lease counts", "managers give up early", "the watchdog is late"],
)
def test_simulation_detects_injected_bug(
    override: tuple, is_old_release: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(*override)
    with pytest.raises(AssertionError, match="write to shared storage concurrently"):
        seconds_until_replacement(tmp_path, "cut", is_old_release=is_old_release)
