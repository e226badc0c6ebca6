"""Tests that a replicated volume never has two writers under partitions, freezes, crashes and leader changes."""

import time
from collections.abc import Sequence
from itertools import permutations
from pathlib import Path
from random import Random

import pytest

from common.model import SECOND
from tests.simulation import fencing_world
from tests.simulation.fencing_faults import (
    FaultInjector,
    about,
    manager_links,
    seconds_until_failover,
    simulate,
    start_world,
)
from tests.simulation.fencing_world import NODES, FencingWorld, Worker
from worker.storage.fencing import guard, suspension
from worker.storage.fencing.suspension import SuspensionVerdict

pytestmark = pytest.mark.long


@pytest.mark.parametrize("seed", range(10))
def test_volume_never_has_two_writers(seed: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    wall_clock_rng = Random(seed)
    monkeypatch.setattr(time, "time", lambda: wall_clock_rng.uniform(0, 2e9))  # the wall clock can jump arbitrarily
    world = FencingWorld(seed, tmp_path)
    world.workers[0].is_old_release = seed % 4 == 0
    simulate(world, 600)
    world.cut.clear()
    world.max_delay = 0.0
    simulate(world, 300, faults=False)
    before = sum(world.write_counts.values())
    simulate(world, 5, faults=False)
    assert sum(world.write_counts.values()) > before, "writes must resume once all faults are healed"


def cut_primary_from_managers(world: FencingWorld) -> None:
    world.cut = manager_links("a")


def kill_primary_daemon(world: FencingWorld) -> None:
    world.workers[0].hung_until = float("inf")


@pytest.mark.parametrize("fail", [cut_primary_from_managers, kill_primary_daemon])
@pytest.mark.parametrize("delay", [0, 10], ids=["still ready", "down"])
@pytest.mark.parametrize(("timeout", "expected"), [("60s", about(60)), ("never", None)])
def test_failed_primary_keeps_its_longer_timeout(fail, delay: int, timeout: str, expected, tmp_path: Path) -> None:
    world = start_world(tmp_path, [timeout, timeout])
    fail(world)
    simulate(world, delay, faults=False)
    world.deploy(["15s", "15s"])
    elapsed = seconds_until_failover(world, 70)
    assert (elapsed and elapsed + delay) == expected


@pytest.mark.parametrize(("is_old_release", "expected"), [(False, 15), (True, 60)])
def test_shorter_timeout_applies_once_it_is_accepted(is_old_release: bool, expected: int, tmp_path: Path) -> None:
    world = start_world(tmp_path, ["60s", "60s"])
    world.workers[0].is_old_release = is_old_release
    world.deploy(["15s", "15s"])
    simulate(world, 15, faults=False)
    kill_primary_daemon(world)
    assert seconds_until_failover(world, 70) == about(expected)


def test_earlier_acceptance_of_the_same_timeout_does_not_count(tmp_path: Path) -> None:
    world = start_world(tmp_path, ["60s", "60s"])
    world.deploy(["15s", "15s"])
    simulate(world, 15, faults=False)
    primary = world.workers[0]
    world.deploy(["60s", "60s"])
    while primary.placements["data"].spec.failover_after != 60 * SECOND:
        world.step()
    kill_primary_daemon(world)
    world.deploy(["15s", "15s"])
    assert seconds_until_failover(world, 70) == about(60)


@pytest.mark.parametrize(("longest", "expected"), [("60s", about(60)), ("never", None)])
def test_group_waits_for_its_longest_timeout(longest: str, expected, tmp_path: Path) -> None:
    world = start_world(tmp_path, ["15s", longest])
    cut_primary_from_managers(world)
    assert seconds_until_failover(world, 70) == expected


@pytest.mark.parametrize("order", [*permutations(NODES)], ids="".join)
def test_manager_outage_changes_nothing(order: Sequence[str], tmp_path: Path) -> None:
    world = start_world(tmp_path, ["60s", "60s"])
    writer = world.workers[0].writer
    FaultInjector(world).cut_managers()
    simulate(world, 70, faults=False)
    for node in order:
        world.cut -= manager_links(node)
        simulate(world, 5, faults=False)
    simulate(world, 20, faults=False)
    assert not world.failovers
    assert world.workers[0].writer is writer


def test_lease_that_was_never_renewed_admits_no_task_after_a_boot(tmp_path: Path) -> None:
    world = start_world(tmp_path, ["60s", "60s"])
    cut_primary_from_managers(world)
    world.workers[0].reboot()
    assert seconds_until_failover(world, 70)
    assert [worker.is_writing for worker in world.workers].count(True) == 1


def test_rebooted_cluster_starts_its_task_once_it_has_a_manager(tmp_path: Path) -> None:
    world = start_world(tmp_path, ["60s", "60s"])
    for worker in world.workers:
        worker.reboot()
    simulate(world, 10, faults=False)
    assert world.workers[0].is_writing


def run_outage(directory: Path, *faults: str) -> FencingWorld:
    """Let each fault last for longer than the failover timeout, then heal the network."""
    world = start_world(directory, ["20s", "20s"])
    for fault in (*faults, "heal"):
        getattr(FaultInjector(world), fault)()
        simulate(world, 80, faults=False)
    assert any(worker.is_writing for worker in world.workers), "writes must resume"
    return world


def test_frozen_writer_survives_an_outage_without_a_failover(tmp_path: Path) -> None:
    world = run_outage(tmp_path, "cut_all", "restart_daemons")
    assert not world.failovers
    assert world.outcomes == {"outlived its lease": 1}


def test_frozen_writer_is_killed_after_a_failover(tmp_path: Path) -> None:
    world = run_outage(tmp_path, "isolate_primary", "restart_daemons")
    assert world.outcomes == {"killed after a failover": 1}


def _accept_departed_volume(epochs, placements, *args, **options):
    verdict = suspension.judge_suspension(epochs, placements, *args, **options)
    return SuspensionVerdict.RESUME if verdict is SuspensionVerdict.KILL else verdict


def _ignore_epochs(_, placements, *args, **options):
    return suspension.judge_suspension(suspension.record_epochs(placements.values()), placements, *args, **options)


def _start_and_thaw(worker, start=Worker.start):
    start(worker)
    if worker.writer:
        worker.thaw(worker.writer)


def _trust_marker(worker):
    return ["data"] if worker.writer and worker.writer.suspended_epochs else []


# the replaced attribute, and the fault that exposes it on an isolated primary
INJECTED_BUGS = {
    "a departed volume needs no lease": ((fencing_world, "judge_suspension", _accept_departed_volume), "heal"),
    "epochs are ignored": ((fencing_world, "judge_suspension", _ignore_epochs), "move_back"),
    "a restart thaws": ((Worker, "start", _start_and_thaw), "restart_daemons"),
    "a late stop is graceful": ((Worker, "is_past_deadline", lambda *_: False), "stop_writers"),
    "the watchdog trusts the marker": ((Worker, "find_suspended_cgroups", _trust_marker), "thaw_externally"),
    "the watchdog stops checking": ((guard, "FROZEN_RECHECK_INTERVAL", float("inf")), "thaw_externally"),
    "the watchdog spares nothing": ((Worker, "find_suspended_cgroups", lambda _: []), "heal"),
}


@pytest.mark.parametrize("bug", INJECTED_BUGS)
def test_simulation_detects_injected_bug(bug: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    override, fault = INJECTED_BUGS[bug]
    run_outage(tmp_path / "correct", "isolate_primary", fault)

    monkeypatch.setattr(*override)
    with pytest.raises(AssertionError, match=r"write concurrently|after its successor|killed a frozen writer"):
        run_outage(tmp_path / "broken", "isolate_primary", fault)
