"""Runs the model of restored disks, and checks that it detects injected bugs. The seed variables are those of test_model.py."""

import os
from collections.abc import Callable

import pytest

from manager.dispatcher import volume_states
from tests.simulation.data_safety.model import SilentDataLoss
from tests.simulation.data_safety.restored_disks import RestoredDiskModel
from tests.simulation.data_safety.world import simulated_database_cluster
from worker.storage.replication.roles import VolumeRoles
from worker.volumes import history

pytestmark = pytest.mark.long

SEED_COUNT = int(os.environ.get("SHOAL_DATA_SEEDS", "15"))
SEEDS = [int(os.environ["SHOAL_DATA_SEED"])] if "SHOAL_DATA_SEED" in os.environ else range(SEED_COUNT)
STEPS = 20
MAX_SEEDS_PER_BUG = 100


def run_seed(seed: int) -> None:
    with simulated_database_cluster(seed) as cluster:
        RestoredDiskModel(cluster, seed).run(STEPS)


@pytest.mark.parametrize("seed", SEEDS)
def test_rows_that_survive_a_disk_restore_are_kept_and_reported(seed: int) -> None:
    run_seed(seed)


def compare_only_numbers(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(history, "random_hex_id", lambda: "0")


def drop_replicas_unchecked(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(VolumeRoles, "needs_primary_history", lambda self, placement: False)


def set_replicas_aside_silently(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(volume_states, "record_diverged_replicas", lambda view, placement, previous: placement)


@pytest.mark.parametrize(
    ("inject_bug", "problem", "first_seed"),
    [
        (compare_only_numbers, "erased", 40),
        (drop_replicas_unchecked, "erased", 40),
        (set_replicas_aside_silently, "lost silently", 0),
    ],
)
def test_model_detects_injected_bug(
    inject_bug: Callable[[pytest.MonkeyPatch], None], problem: str, first_seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    inject_bug(monkeypatch)
    with pytest.raises(SilentDataLoss, match=problem):
        [run_seed(seed) for seed in range(first_seed, first_seed + MAX_SEEDS_PER_BUG)]
