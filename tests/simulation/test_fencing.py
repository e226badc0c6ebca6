"""Tests that a replicated volume never has two writers under partitions, freezes, crashes and leader changes."""

import time
from pathlib import Path
from random import Random

import pytest

from tests.simulation.fencing_world import MANAGERS, NODES, FencingWorld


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
