"""Tests that a primary with a read-only disk fails over, and is fenced first although it cannot update its deadline file."""

import errno
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Any

import pytest

from common.errors import Unavailable
from tests.simulation import fencing_world
from tests.simulation.fencing_faults import simulate
from tests.simulation.fencing_world import FencingWorld, Worker
from worker.disk.hangs import MAX_DISK_STALL, PROBE_INTERVAL, DiskHangDetector
from worker.storage.fencing.deadline_file import FencingDeadline

FAILOVER_AFTER = 60.0  # seconds
Deadlines = Sequence[tuple[float, FencingDeadline]]


class WorkerWithDisk(Worker):
    """Models a worker whose writes fail with `disk_error`. Its task counts as writing anyway, as it does on another disk.

    With `has_deadlines_on_disk`, the deadline file is on the failing disk too, instead of in /run.
    """

    disk_error = 0
    has_deadlines_on_disk = False

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self._stored_deadlines: Deadlines = []
        self._enforce_deadlines = self.watchdog.enforce_deadlines
        self.watchdog.enforce_deadlines = self._enforce_stored_deadlines

    def start(self) -> None:
        super().start()
        self._detector = DiskHangDetector([Path("/disk")], lambda: True, self._write, self.clock)
        self._next_probe_at = self.world.now

    def _write(self, _directory: Path) -> None:
        if self.disk_error:
            raise OSError(self.disk_error, "the write failed")

    @property
    def _can_write_deadlines(self) -> bool:
        return not (self.has_deadlines_on_disk and self.disk_error == errno.EROFS)

    @property
    def _may_start(self) -> bool:
        return self._can_write_deadlines and super()._may_start

    def _enforce_stored_deadlines(self, _current: Deadlines, now: float, suspended: Collection[str]) -> float:
        return self._enforce_deadlines(self._stored_deadlines, now, suspended)

    def step(self) -> None:
        if self._can_write_deadlines and self._watchdog_volumes:
            self._stored_deadlines = [self._lease(self._watchdog_volumes)]
        super().step()

    def _sync_watchdog(self) -> None:
        if self._can_write_deadlines:
            super()._sync_watchdog()

    def _step_daemon(self) -> None:
        if self.world.now >= self._next_probe_at:
            self._next_probe_at = self.world.now + PROBE_INTERVAL
            self._detector.probe_directory(Path("/disk"))
        if not self._has_working_disk():
            self.session = None
        super()._step_daemon()

    def _dial(self) -> None:
        if self._has_working_disk():
            super()._dial()

    def _has_working_disk(self) -> bool:
        try:
            self._detector.require_working()
        except Unavailable:
            return False
        return True


@pytest.fixture(autouse=True)
def workers_with_disks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fencing_world, "Worker", WorkerWithDisk)


def start_world(folder: Path, seed: int = 0) -> tuple[FencingWorld, WorkerWithDisk]:
    world = FencingWorld(seed, folder, ["60s", "60s"])
    simulate(world, 30, faults=False)
    primary = world.workers[0]
    assert primary.is_writing
    return world, primary


@pytest.mark.parametrize("has_deadlines_on_disk", [False, True])
def test_read_only_primary_is_fenced_and_replaced(has_deadlines_on_disk: bool, tmp_path: Path) -> None:
    world, primary = start_world(tmp_path)
    primary.has_deadlines_on_disk = has_deadlines_on_disk
    primary.disk_error = errno.EROFS
    simulate(world, MAX_DISK_STALL + FAILOVER_AFTER - 5, faults=False)
    assert world.failovers == 0

    simulate(world, PROBE_INTERVAL + 20, faults=False)
    assert world.failovers == 1
    assert [worker.is_writing for worker in world.workers].count(True) == 1
    assert not primary.is_writing

    primary.disk_error = 0
    simulate(world, 30, faults=False)
    assert world.states[-1].is_ready(primary.name)
    assert not primary.is_writing


@pytest.mark.parametrize(("error", "seconds"), [(errno.ENOSPC, 300), (errno.EROFS, 55), (errno.EROFS, 85)])
def test_full_or_briefly_read_only_disk_stops_no_task(error: int, seconds: float, tmp_path: Path) -> None:
    world, primary = start_world(tmp_path)
    writer = primary.writer
    primary.disk_error = error
    simulate(world, seconds, faults=False)
    primary.disk_error = 0
    simulate(world, 120, faults=False)
    assert world.failovers == 0
    assert primary.writer is writer


@pytest.mark.parametrize("seed", range(4))
def test_volume_never_has_two_writers_while_disks_fail_and_recover(seed: int, tmp_path: Path) -> None:
    world, _ = start_world(tmp_path, seed)
    for worker in world.workers:
        worker.has_deadlines_on_disk = seed % 2 == 1
    for _ in range(6):
        for worker in world.workers:
            worker.disk_error = world.rng.choice((0, errno.EROFS if worker.is_primary else errno.ENOSPC))
        simulate(world, world.rng.uniform(30, 160), faults=world.rng.random() < 0.5)
        world.cut.clear()
