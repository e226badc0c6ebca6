"""Runs the fencing simulation, and injects its faults."""

from collections.abc import Sequence
from datetime import timedelta
from pathlib import Path

import pytest

from common.model import EPOCH
from common.model.volume_placement import ReplicaLag
from tests.simulation.fencing_world import MANAGERS, NODES, SHORT_TIMEOUTS, VOLUMES, FencingWorld, with_primary

FAILING = ReplicaLag(at=EPOCH + timedelta(seconds=90), is_failing=True)
OUTDATED = ReplicaLag(at=EPOCH + timedelta(minutes=10))


def manager_links(node: str) -> set[tuple[str, str]]:
    return {link for manager in MANAGERS for link in ((node, manager), (manager, node))}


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
                self.change_timeouts,
                self.change_timeouts,
                self.reboot,
                self.cut_managers,
                self.change_lags,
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

    def cut_managers(self) -> None:
        """Cut all nodes off from the managers, whose leader stays in office."""
        self.world.cut = {link for node in NODES for link in manager_links(node)}

    def change_timeouts(self) -> None:
        """Deploy other timeouts, often just as the primary fails."""
        self.world.deploy(self.rng.choices((*SHORT_TIMEOUTS, *SHORT_TIMEOUTS, "5m", "never"), k=len(VOLUMES)))
        self.rng.choice((self.isolate_primary, self.kill_primary_daemon, self.heal, self.heal))()

    def change_lags(self) -> None:
        """Let the primary report other lags, each for one volume and one replica."""
        primary = self.world.find_worker(self.world.states[-1].placement.primary)
        lags = (FAILING, OUTDATED, ReplicaLag(), ReplicaLag())
        replicas = [node for node in NODES if node != primary.name]
        primary.replica_lags = {name: {node: self.rng.choice(lags) for node in replicas} for name in VOLUMES}

    def kill_primary_daemon(self) -> None:
        worker = self.world.workers[NODES.index(self.world.states[-1].placement.primary)]
        worker.start()
        worker.hung_until = self.world.now + 100

    def reboot(self) -> None:
        self.rng.choice(self.world.workers).reboot()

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
        moved = [with_primary(each, "a", each.epoch + 1) for each in state.placements.values()]
        self.world.states.append(state.with_objects(moved))
        successor = self.world.workers[NODES.index(state.placement.primary)]
        successor.placements = self.world.states[-1].assigned_placements
        successor.stop_writer()
        for manager in self.world.managers:
            manager.liveness.record_heartbeats(["a"])  # a volume moves only to a node that has reconnected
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


def seconds_until_failover(world: FencingWorld, limit: float) -> float | None:
    start = world.now
    while not world.failovers and world.now < start + limit:
        simulate(world, 1, faults=False)
    elapsed = world.now - start
    simulate(world, 5, faults=False)  # for the successor to write
    return elapsed if world.failovers else None


def about(seconds: float):
    return pytest.approx(seconds, abs=6)  # managers forward heartbeats and run their loops after random delays


def start_world(directory: Path, timeouts: Sequence[str]) -> FencingWorld:
    """Return a world without delays, in which node a has been writing for a while."""
    world = FencingWorld(1, directory, timeouts)
    world.max_delay = 0.0
    simulate(world, 10, faults=False)
    assert world.workers[0].is_writing
    return world
