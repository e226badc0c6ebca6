"""Tests that a replicated volume never has two writers under partitions, freezes, crashes and leader changes."""

import time
from pathlib import Path
from random import Random

import pytest
from msgspec.structs import replace

from tests.simulation import fencing_world
from tests.simulation.fencing_world import MANAGERS, NODES, FencingWorld, Worker
from worker.storage.fencing import guard, suspension
from worker.storage.fencing.suspension import SuspensionVerdict


class FaultInjector:
    """Injects random faults. Partitions last until they are healed or replaced."""

    def __init__(self, world: FencingWorld) -> None:
        self.world, self.rng = world, world.rng

    def inject(self) -> None:
        self.rng.choice(
            (
                self.cut_node,
                self.cut_node,
                self.split,
                self.split,
                self.cut_random_links,
                self.heal,
                self.freeze,
                self.hang,
                self.kill,
                self.elect,
                self.isolate_primary,
                self.cut_all,
                self.heal,
                self.stop_writers,
                self.thaw_externally,
            )
        )()

    def cut_node(self) -> None:
        """Cut one node off from the managers or from all hosts, in one direction or both."""
        node, others = self.rng.choice(NODES), self.rng.choice((MANAGERS, (*MANAGERS, *NODES)))
        directions = self.rng.choice((1, 2, 3))
        self.world.cut |= {(node, other) for other in others if directions & 1 and other != node}
        self.world.cut |= {(other, node) for other in others if directions & 2 and other != node}

    def split(self) -> None:
        """Split the hosts into two sides, which often leaves the primary with a deposed leader."""
        side = {name for name in (*MANAGERS, *NODES) if self.rng.random() < 0.4}
        self.world.cut = {
            (x, y) for x in (*MANAGERS, *NODES) for y in (*MANAGERS, *NODES) if (x in side) != (y in side)
        }

    def cut_random_links(self) -> None:
        names = (*MANAGERS, *NODES)
        self.world.cut |= {(x, y) for x in names for y in names if x != y and self.rng.random() < 0.3}

    def isolate_primary(self) -> None:
        primary = self.world.states[-1].placement.primary
        others = {*MANAGERS, *NODES} - {primary}
        self.world.cut = {link for other in others for link in ((primary, other), (other, primary))}

    def cut_all(self) -> None:
        names = (*MANAGERS, *NODES)
        self.world.cut = {(x, y) for x in names for y in names if x != y}
        self.world.term += 1  # the leader cannot stay in office

    def stop_writers(self) -> None:
        for worker in self.world.workers:
            if worker.is_responsive:
                worker.stop_writer()

    def thaw_externally(self) -> None:
        """Thaw the writers without the daemon's knowledge. The watchdog has one step to notice."""
        for worker in self.world.workers:
            if worker.writer:
                worker.writer.is_frozen = False

    def restart_daemons(self) -> None:
        for worker in self.world.workers:
            worker.start()

    def move_back(self) -> None:
        """Make the first primary the primary again, before it has learned that it was replaced."""
        state = self.world.states[-1]
        placement = replace(self.world.states[0].placement, epoch=state.placement.epoch + 1)
        self.world.states.append(fencing_world.CommittedState(state.revision + 1, state.nodes, placement))
        successor = self.world.workers[NODES.index(state.placement.primary)]
        successor.placement = placement
        successor.stop_writer()
        self.heal()

    def heal(self) -> None:
        self.world.cut.clear()

    def freeze(self) -> None:
        """Freeze a host and everything that runs on it."""
        host = self.rng.choice([*self.world.hosts])
        host.frozen_until = self.world.now + self.rng.choice((1, 5, 70)) * self.rng.random()

    def hang(self) -> None:
        """Hang a node's daemon while its containers and its watchdog keep running."""
        worker = self.rng.choice(self.world.workers)
        worker.hung_until = self.world.now + self.rng.choice((1, 10, 100)) * self.rng.random()

    def kill(self) -> None:
        """Kill a daemon or a manager, which restarts immediately or after a delay."""
        if self.rng.random() < 0.5:
            worker = self.rng.choice(self.world.workers)
            worker.start()
            self.hang()
        else:
            manager = self.rng.choice(self.world.managers)
            self.world.generations[manager.name] += 1
            manager.start()

    def elect(self) -> None:
        self.world.elect()


def simulate(world: FencingWorld, seconds: float, faults: bool = True) -> None:
    end, injector = world.now + seconds, FaultInjector(world)
    while world.now < end:
        world.step()
        if faults and world.rng.random() < 0.01:
            injector.inject()
        if world.rng.random() < 0.1 and not any(
            0 < m.leader_term == world.term for m in world.managers if world.reaches_quorum(m)
        ):
            world.elect()


@pytest.mark.parametrize("seed", range(10))
def test_volume_never_has_two_writers(seed: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    wall_clock_rng = Random(seed)
    monkeypatch.setattr(time, "time", lambda: wall_clock_rng.uniform(0, 2e9))  # the wall clock can jump arbitrarily
    world = FencingWorld(seed, tmp_path)
    simulate(world, 600)
    world.cut.clear()
    world.max_delay = 0.0
    simulate(world, 300, faults=False)
    before = sum(world.write_counts.values())
    simulate(world, 5, faults=False)
    assert sum(world.write_counts.values()) > before, "writes must resume once all faults are healed"


def run_outage(directory: Path, *faults: str) -> FencingWorld:
    """Let each fault last for longer than the failover timeout, then heal the network."""
    world = FencingWorld(1, directory)
    world.max_delay = 0.0
    simulate(world, 10, faults=False)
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
