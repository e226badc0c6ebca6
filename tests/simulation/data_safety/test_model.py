"""Runs the data safety model on the simulated cluster, and checks that it detects injected bugs.

SHOAL_DATA_SEEDS sets the number of seeds to try, and SHOAL_DATA_SEED runs a single seed.
"""

import os
from collections.abc import Callable, Mapping
from typing import Any

import pytest
from msgspec.structs import replace

from common.model import VolumePlacement
from manager.loops.volumes import volume_failover, volume_lineage, volume_moves
from manager.state.volumes import volume_lineage as lineage_rules
from tests.simulation.data_safety.model import OPERATION_WEIGHTS, DataSafetyModel, SilentDataLoss
from tests.simulation.data_safety.world import simulated_database_cluster
from worker.agent.volumes.task_volumes import TaskVolumes
from worker.storage.replication.inventory import VolumeInventory

pytestmark = pytest.mark.long

SEED_COUNT = int(os.environ.get("SHOAL_DATA_SEEDS", "20"))
SEEDS_PER_TEST = 10
STEPS = 60
MAX_SEEDS_PER_BUG = 100


def run_seed(seed: int, weights: Mapping[str, int] = OPERATION_WEIGHTS) -> int:
    """Run one sequence, and return the number of rows that were verified."""
    with simulated_database_cluster(seed) as cluster:
        model = DataSafetyModel(cluster, seed)
        try:
            model.run(STEPS, weights)
        except Exception as error:
            error.add_note(f"SHOAL_DATA_SEED={seed}")
            raise
    return model.checked_rows


@pytest.mark.parametrize("first", range(0, SEED_COUNT, SEEDS_PER_TEST))
def test_acknowledged_rows_are_present_or_deleted_or_reported_lost(first: int) -> None:
    if "SHOAL_DATA_SEED" in os.environ:
        run_seed(int(os.environ["SHOAL_DATA_SEED"]))
        return
    assert sum(map(run_seed, range(first, first + SEEDS_PER_TEST))) > 1000, "the database hardly ran"


def fail_over_silently(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(volume_failover, "record_volume_loss", lambda view, placement, *_: placement)


def overstate_the_replica_time(patch: pytest.MonkeyPatch) -> None:
    record = volume_failover.record_volume_loss
    patch.setattr(volume_failover, "record_volume_loss", lambda view, p, cause, _: record(view, p, cause, view.now))


def skip_the_final_sync(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(volume_moves, "_is_handed_over", lambda placement: True)


def remember_old_handovers(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(TaskVolumes, "_forget_finished_handovers", lambda self: None)


def identify_volumes_by_name(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(VolumeInventory, "report", lambda self: None)


def trust_the_restored_state(patch: pytest.MonkeyPatch) -> None:
    def adopt(view: Any, placement: VolumePlacement) -> VolumePlacement:
        return replace(lineage_rules._follow_primary(view, placement), unverified=False)

    patch.setattr(volume_lineage, "adopt_reported_data", adopt)
    patch.setattr(lineage_rules, "_find_newer_copies", lambda view, placement: [])


def start_empty_after_a_removal(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(lineage_rules, "needs_restore_if_lost", lambda view, placement: False)


@pytest.mark.parametrize(
    ("inject_bug", "operations", "first_seed"),
    [
        (fail_over_silently, "crash", 0),
        (overstate_the_replica_time, "crash", 0),
        (skip_the_final_sync, "move", 2),
        (remember_old_handovers, "move back_up_cluster restore_cluster down_volumes", 19),
        (identify_volumes_by_name, "wipe", 0),
        (trust_the_restored_state, "crash back_up_cluster restore_cluster", 0),
        (start_empty_after_a_removal, "remove_node", 1),
    ],
    ids=lambda value: getattr(value, "__name__", ""),
)
def test_model_detects_injected_bug(
    inject_bug: Callable[[pytest.MonkeyPatch], None], operations: str, first_seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Only the operations that can trigger the bug are generated, from a seed that is known to trigger it."""
    inject_bug(monkeypatch)
    weights = {"up": 3, "boot": 6} | dict.fromkeys(operations.split(), 3)
    with pytest.raises(SilentDataLoss):
        [run_seed(seed, weights) for seed in range(first_seed, first_seed + MAX_SEEDS_PER_BUG)]
