"""Tests that a volume never has two writers if a user chooses a replica while the leader waits for silent nodes."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from common.errors import Conflict
from common.model import Node
from common.model.node import CUT_OFF_MESSAGE
from manager.api.volumes.volume_choice import ChooseVolumeRequest, choose_volume
from tests.simulation.fencing_faults import (
    OUTDATED,
    FaultInjector,
    about,
    manager_links,
    seconds_until_failover,
    simulate,
)
from tests.simulation.fencing_world import NODES, SHORT_TIMEOUTS, VOLUMES, FencingWorld, Manager


class WaitingWorld(FencingWorld):
    """Lets the leader take every silence for its own fault, and wait forever. Only a user's choice can then cause a failover."""

    stalled_commits: list[Callable[[], None]] | None = None

    def commit(self, manager: Manager, objects: Sequence[Any], **options: Any) -> None:
        node = objects[0]
        if isinstance(node, Node) and node.status.state == "down":
            if manager.state.nodes[node.id].status.is_cut_off:
                return
            objects = [replace(node, status=replace(node.status, state="ready", message=CUT_OFF_MESSAGE))]

        commit = partial(super().commit, manager, objects, **options)
        if self.stalled_commits is None:
            commit()
        else:
            self.stalled_commits.append(commit)

    def resume_commits(self) -> None:
        """Complete the first stalled commit. The others time out."""
        assert self.stalled_commits
        self.stalled_commits[0]()
        self.stalled_commits = None

    def choose(self, volume: str, node_id: str) -> None:
        state = self.states[-1]
        changes = choose_volume(state.view(self.now), volume, ChooseVolumeRequest(node=node_id))
        self._apply([change.object for change in changes])


def start_world(directory: Path, timeouts: Sequence[str], seed: int = 1) -> WaitingWorld:
    world = WaitingWorld(seed, directory, timeouts)
    world.max_delay = 0.0
    simulate(world, 10, faults=False)
    assert world.workers[0].is_writing
    return world


@pytest.mark.parametrize("seed", range(5))
def test_choice_never_causes_two_writers(seed: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def change_timeouts(injector: FaultInjector) -> None:  # with `never`, the user vouches that the primary is off
        injector.world.deploy(injector.rng.choices(SHORT_TIMEOUTS, k=len(VOLUMES)))
        injector.isolate_primary()

    monkeypatch.setattr(FaultInjector, "change_timeouts", change_timeouts)
    world = start_world(tmp_path, ["15s", "20s"], seed)
    world.max_delay = 2.0
    while world.failovers < 2:
        assert world.now < 5000, "the choices cause no failover"
        simulate(world, 5)
        named = world.rng.choice(VOLUMES)
        node_id = world.rng.choice(NODES)
        with suppress(Conflict):
            for name, placement in world.states[-1].placements.items():
                is_outdated = OUTDATED in placement.states[placement.primary].replica_lags.values()
                if name == named or is_outdated:  # such a volume follows no other
                    world.choose(name, node_id)


@pytest.mark.parametrize("volume", VOLUMES)
def test_choice_waits_for_the_longest_timeout(volume: str, tmp_path: Path) -> None:
    world = start_world(tmp_path, ["30s", "60s"])
    world.cut = manager_links("a")
    simulate(world, 8, faults=False)
    assert world.workers[0].is_writing

    world.choose(volume, "c")
    assert seconds_until_failover(world, 100) == about(52)
    assert world.workers[2].is_writing


def test_primary_that_reconnects_during_a_slow_commit_gets_no_lease(tmp_path: Path) -> None:
    world = start_world(tmp_path, ["30s", "30s"])
    world.cut = manager_links("a")
    simulate(world, 8, faults=False)
    world.choose("data", "b")
    simulate(world, 5, faults=False)
    world.stalled_commits = []
    simulate(world, 30, faults=False)

    world.cut.clear()
    simulate(world, 8, faults=False)
    world.cut = manager_links("a")
    world.resume_commits()
    simulate(world, 30, faults=False)
    assert world.workers[1].is_writing


def test_chosen_node_keeps_its_promise_to_the_primary(tmp_path: Path) -> None:
    world = start_world(tmp_path, ["60s", "60s"])
    primary, chosen, _ = world.workers
    world.cut = {link for node in NODES for link in manager_links(node)}
    simulate(world, 90, faults=False)
    assert primary.is_writing, "the replicas renew its lease"

    world.cut = manager_links("a")
    simulate(world, 3, faults=False)
    world.choose("data", "b")
    simulate(world, 20, faults=False)
    assert (primary.is_writing, chosen.is_writing) == (True, False)

    simulate(world, 60, faults=False)
    assert (primary.is_writing, chosen.is_writing) == (False, True)
