"""The manager tunes the garbage collector while it runs, and restores the thresholds afterward."""

import gc

import pytest

from manager import gc_tuning
from tests.harness.serving import background_tasks
from tests.harness.wait import eventually


class ReferenceCycle:
    """Forms a reference cycle, which only the garbage collector can free."""

    dead = 0

    def __init__(self) -> None:
        self.self = self

    def __del__(self) -> None:
        ReferenceCycle.dead += 1


async def test_full_collection_runs_periodically_and_thresholds_are_restored(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(gc_tuning, "MIN_FULL_GC_INTERVAL", 0.01)
    monkeypatch.setattr(gc_tuning, "FULL_GC_INTERVAL_FACTOR", 0)
    before = gc.get_threshold()
    async with background_tasks(gc_tuning.run_periodic_gc()):
        await eventually(lambda: gc.get_threshold() == gc_tuning.GC_THRESHOLDS)
        dead = ReferenceCycle.dead
        ReferenceCycle()
        await eventually(lambda: ReferenceCycle.dead > dead)
    gc.unfreeze()
    assert gc.get_threshold() == before
