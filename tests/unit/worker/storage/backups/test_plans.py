"""Tests scheduled backups in virtual time against a fake repository: which volumes are backed up, when, and how failures are retried."""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from datetime import UTC, datetime
from itertools import pairwise
from pathlib import Path
from typing import Any, cast
from unittest.mock import AsyncMock

import pytest
from msgspec import json
from msgspec.structs import replace

from common.aio.duties import report_progress, start_duty_ledger
from common.errors import Conflict, NoSpace, Unavailable
from common.model import BackupSchedule, Target, VolumePlacement, VolumePlacementSpec
from tests.harness.virtual_time import VirtualTimeLoop, run
from worker.storage.backups.operations import BackupOperations
from worker.storage.backups.retention import MAX_LOCK_RETRIES
from worker.storage.backups.scheduler import BackupScheduler
from worker.storage.backups.snapshots import BackupSnapshot
from worker.storage.backups.staging import StagingCopies
from worker.storage.backups.targets import BackupTargetStore
from worker.storage.backups.timing import BackupStatus

HOUR = 3600.0
START = 1_800_000_000.0
OFFSITE = {"offsite": Target(name="offsite", repository="s3:there", key="k")}


class FakeRepository:
    """Records the volume name and the hour of each backup in `backups`."""

    cluster_tag = "cluster-1"

    def __init__(self, folder: Path, clock: Callable[[], float]) -> None:
        self.targets = BackupTargetStore(folder)
        self.backups: list[tuple[str, float]] = []
        self.retention_calls: list[tuple[str, Mapping[str, int]]] = []
        self.prune_count = 0
        self.broken = False
        self.faults: dict[str, Callable[[], Awaitable[object]]] = {}  # by volume; runs during its backup
        self.lock_conflicts = 0
        self.upload_hours: dict[str, float] = {}  # by volume
        self.uploading: set[str] = set()
        self.interrupted: set[str] = set()  # volumes whose upload fails once
        self.max_staging_copies = 10
        self._staging_copies = StagingCopies()
        self.on_backup: Callable[[], None] = lambda: None
        self.clock = clock
        self.lineage = "a"  # of all volumes; earlier backups have the lineage "a"

    def volume_lineage(self, name: str) -> str:
        return self.lineage

    async def ensure_repository(self, target: Target) -> None:
        assert target.key

    async def list_snapshots(self, location: str, name: str) -> Sequence[BackupSnapshot]:
        return [
            BackupSnapshot(
                id="",
                volume=name,
                node="old",
                time=datetime.fromtimestamp(START + hour * HOUR, UTC),
                tags=[self.cluster_tag],
                lineage="a",
                epoch=1,
            )
            for volume, hour in self.backups
            if volume == name
        ]

    async def back_up(
        self, name: str, location: str, key: str = "", tag: str = ""
    ) -> AsyncGenerator[dict[str, Any], None]:
        assert (location, tag) == ("offsite", self.cluster_tag)
        if self.broken:
            raise Unavailable("connection lost")
        if name in self.faults:
            await self.faults[name]()
        async with self._staging_copies.track(name, self._stage(name)):
            for _ in range(round(self.upload_hours.get(name, 0) * 10)):
                yield {"status": "Saving"}
                await asyncio.sleep(HOUR / 10)
                report_progress()
                if name in self.interrupted:
                    self.interrupted.remove(name)
                    raise Unavailable("connection lost")
        self.on_backup()
        self.backups.append((name, round((self.clock() - START) / HOUR, 2)))
        yield {"aux": {"Size": 7}}

    @asynccontextmanager
    async def _stage(self, name: str) -> AsyncIterator[Any]:
        if len(self.uploading) >= self.max_staging_copies:
            raise NoSpace("no space for the staging copy")
        self.uploading.add(name)
        try:
            yield None
        finally:
            self.uploading.remove(name)

    async def apply_retention(self, name: str, location: str, keep: Mapping[str, int]) -> None:
        assert not self.uploading, "retention needs the exclusive lock"
        if self.lock_conflicts:
            self.lock_conflicts -= 1
            raise Conflict("the repository is locked by another node")
        self.retention_calls.append((name, keep))

    async def prune_if_responsible(self, location: str) -> None:
        self.prune_count += 1


def make_placement(name: str, node: str = "n1", *, hours: int = 6, **fields: Any) -> VolumePlacement:
    plan = BackupSchedule(to="offsite", every=hours * 3600 * 10**9, keep={"daily": 7})
    return VolumePlacement(id=name, spec=VolumePlacementSpec(name=name, backup=plan), primary=node, **fields)


def run_scenario(
    directory: Path,
    scenario: Callable[
        [FakeRepository, Callable[[], BackupScheduler], Callable[[float], Awaitable[None]]], Awaitable[None]
    ],
) -> None:
    """Run `scenario` in virtual time, passing it a repository, a function that starts or restarts the scheduler, and one that sleeps
    for hours.
    """

    async def main(loop: VirtualTimeLoop) -> None:
        def clock() -> float:
            return START + loop.time()

        repository = FakeRepository(directory, clock)
        running: list[asyncio.Task[None]] = []

        def start() -> BackupScheduler:
            for task in running:
                task.cancel()
            local_epochs = {"data": 1, "other": 1, "cache": 1, "old": 1}
            scheduler = BackupScheduler(
                cast(BackupOperations, repository), directory, lambda: "n1", lambda: local_epochs, clock
            )
            running.append(asyncio.create_task(scheduler.run()))
            return scheduler

        await scenario(repository, start, lambda hours: asyncio.sleep(hours * HOUR))
        running[-1].cancel()

    run(main)


def test_backups_stay_on_schedule_across_daemon_restarts(tmp_path: Path) -> None:
    async def scenario(
        repository: FakeRepository, start: Callable[[], BackupScheduler], hours: Callable[[float], Awaitable[None]]
    ) -> None:
        placements = {
            placement.id: placement
            for placement in (
                make_placement("data"),
                make_placement("other", "n2"),
                make_placement("gone"),
                make_placement("cache", closed=True),
                make_placement("old", epoch=2),
            )
        }
        start().set_desired(placements, OFFSITE)
        await hours(1)
        assert repository.backups == [("data", 0.0)]
        for _ in range(40):
            start().set_desired(placements, OFFSITE)
            await hours(1)
        times = [at for _, at in repository.backups]
        assert 6 <= len(times) <= 8
        assert {round(later - before) for before, later in pairwise(times[1:])} == {6}
        assert repository.retention_calls[0] == ("data", {"daily": 7})

    run_scenario(tmp_path, scenario)


def test_retention_error_names_its_last_success(tmp_path: Path) -> None:
    async def scenario(
        repository: FakeRepository, start: Callable[[], BackupScheduler], hours: Callable[[float], Awaitable[None]]
    ) -> None:
        start_duty_ledger()
        scheduler = start()
        scheduler.set_desired({"data": make_placement("data")}, OFFSITE)
        await hours(1)
        repository.apply_retention = AsyncMock(side_effect=Unavailable("denied"))
        await hours(12)
        error = scheduler.active_plans()["data"].status.error
        assert error.startswith("failed to remove expired backups: denied; retention last succeeded on 20")

    run_scenario(tmp_path, scenario)


def test_failing_backup_backs_off_and_reports_the_error(tmp_path: Path) -> None:
    async def scenario(
        repository: FakeRepository, start: Callable[[], BackupScheduler], hours: Callable[[float], Awaitable[None]]
    ) -> None:
        repository.broken = True
        scheduler = start()
        scheduler.set_desired({"data": make_placement("data")}, OFFSITE)
        await hours(5)
        status = scheduler.active_plans()["data"].status
        assert (status.failures in range(8, 12), status.error, status.last_success_at) == (True, "connection lost", 0.0)
        repository.broken = False
        await hours(1.1)
        status = scheduler.active_plans()["data"].status
        assert (status.failures, status.error, status.size, len(repository.backups)) == (0, "", 7, 1)

    run_scenario(tmp_path, scenario)


def test_volume_moved_from_another_node_keeps_its_backup_schedule(tmp_path: Path) -> None:
    async def scenario(
        repository: FakeRepository, start: Callable[[], BackupScheduler], hours: Callable[[float], Awaitable[None]]
    ) -> None:
        repository.backups = [("data", -1.0)]
        start().set_desired({"data": make_placement("data", hours=24)}, OFFSITE)
        await hours(10)
        assert len(repository.backups) == 1
        await hours(30)
        assert len(repository.backups) == 2

    run_scenario(tmp_path, scenario)


def test_recreated_volume_does_not_count_backups_of_its_predecessor(tmp_path: Path) -> None:
    async def scenario(
        repository: FakeRepository, start: Callable[[], BackupScheduler], hours: Callable[[float], Awaitable[None]]
    ) -> None:
        start().set_desired({"data": make_placement("data", hours=24)}, OFFSITE)
        await hours(1)
        repository.lineage = "b"
        await hours(1)
        assert len(repository.backups) == 2

    run_scenario(tmp_path, scenario)


def test_retention_is_retried_until_repository_is_unlocked(tmp_path: Path) -> None:
    async def scenario(
        repository: FakeRepository, start: Callable[[], BackupScheduler], hours: Callable[[float], Awaitable[None]]
    ) -> None:
        repository.lock_conflicts = MAX_LOCK_RETRIES
        scheduler = start()
        scheduler.set_desired({"data": make_placement("data")}, OFFSITE)
        await hours(1)
        assert (len(repository.backups), len(repository.retention_calls), repository.prune_count) == (1, 1, 1)
        await hours(30)
        assert repository.prune_count == 2

    run_scenario(tmp_path, scenario)


def test_missing_target_or_missing_key_is_reported(tmp_path: Path) -> None:
    async def scenario(
        repository: FakeRepository, start: Callable[[], BackupScheduler], hours: Callable[[float], Awaitable[None]]
    ) -> None:
        scheduler = start()
        scheduler.set_desired({"data": make_placement("data")}, {})
        await hours(0.1)
        assert "backup target 'offsite' not found" in scheduler.active_plans()["data"].status.error
        scheduler.set_desired(
            {"data": make_placement("data")}, {"offsite": Target(name="offsite", repository="/mnt/b")}
        )
        await hours(1)
        assert "shoal volume target add" in scheduler.active_plans()["data"].status.error

    run_scenario(tmp_path, scenario)


def test_plan_can_change_during_a_backup(tmp_path: Path) -> None:
    async def scenario(
        repository: FakeRepository, start: Callable[[], BackupScheduler], hours: Callable[[float], Awaitable[None]]
    ) -> None:
        scheduler = start()
        repository.on_backup = lambda: scheduler.set_desired({}, {})
        scheduler.set_desired({"data": make_placement("data")}, OFFSITE)
        await hours(1)
        repository.on_backup = lambda: None
        scheduler.set_desired({"data": make_placement("data")}, OFFSITE)
        await hours(12)
        assert len(repository.backups) > 1

    run_scenario(tmp_path, scenario)


async def raise_bug() -> None:
    raise KeyError("bug")


@pytest.mark.parametrize(
    ("fault", "error"), [(raise_bug, "internal error (KeyError): see the daemon log"), (asyncio.Future, "")]
)
def test_bug_or_hanging_hook_does_not_block_other_volumes(
    tmp_path: Path, fault: Callable[[], Awaitable[object]], error: str
) -> None:
    async def scenario(
        repository: FakeRepository, start: Callable[[], BackupScheduler], hours: Callable[[float], Awaitable[None]]
    ) -> None:
        faulty = make_placement("data")
        faulty = replace(faulty, spec=replace(faulty.spec, pre_copy=["dump"]))
        repository.faults["data"] = fault
        scheduler = start()
        scheduler.set_desired({"data": faulty, "other": make_placement("other")}, OFFSITE)
        await hours(0.1)
        assert repository.backups == [("other", 0.0)]
        assert scheduler.active_plans()["data"].status.error == error

    run_scenario(tmp_path, scenario)


def test_hung_backup_releases_its_target_to_the_other_volumes(tmp_path: Path) -> None:
    async def scenario(
        repository: FakeRepository, start: Callable[[], BackupScheduler], hours: Callable[[float], Awaitable[None]]
    ) -> None:
        repository.faults = {"data": asyncio.Future}
        start().set_desired({name: make_placement(name) for name in ("data", "other")}, OFFSITE)
        await hours(1)
        assert repository.backups == [("other", 0.25)]

    run_scenario(tmp_path, scenario)


def test_backups_to_one_target_run_one_at_a_time(tmp_path: Path) -> None:
    async def scenario(
        repository: FakeRepository, start: Callable[[], BackupScheduler], hours: Callable[[float], Awaitable[None]]
    ) -> None:
        async def work_for_an_hour() -> None:
            for _ in range(10):
                await hours(0.1)
                report_progress()

        repository.faults = dict.fromkeys(("data", "other"), work_for_an_hour)
        start().set_desired({name: make_placement(name) for name in repository.faults}, OFFSITE)
        await hours(2.5)
        assert repository.backups == [("data", 1.0), ("other", 2.0)]

    run_scenario(tmp_path, scenario)


def test_long_upload_lets_other_backups_run_and_postpones_their_retention(tmp_path: Path) -> None:
    async def scenario(
        repository: FakeRepository, start: Callable[[], BackupScheduler], hours: Callable[[float], Awaitable[None]]
    ) -> None:
        repository.upload_hours = {"data": 5}
        scheduler = start()
        scheduler.set_desired(
            {"data": make_placement("data", hours=24), "other": make_placement("other", hours=1)}, OFFSITE
        )
        await hours(4.9)
        assert repository.backups[0] == ("other", 0.01)
        assert len(repository.backups) >= 5
        assert (repository.retention_calls, scheduler.list_waits()) == ([], {})

        await hours(0.11)
        assert {name for name, _ in repository.retention_calls} == {"data", "other"}
        assert [active.status.error for active in scheduler.active_plans().values()] == ["", ""]

    run_scenario(tmp_path, scenario)


def test_backup_without_room_for_its_copy_waits_for_the_upload_and_names_it(tmp_path: Path) -> None:
    async def scenario(
        repository: FakeRepository, start: Callable[[], BackupScheduler], hours: Callable[[float], Awaitable[None]]
    ) -> None:
        ledger = start_duty_ledger()
        repository.upload_hours = {"data": 2}
        repository.max_staging_copies = 1
        scheduler = start()
        scheduler.set_desired({name: make_placement(name, hours=24) for name in ("data", "other")}, OFFSITE)
        await hours(1)
        assert scheduler.list_waits() == {"other": "data"}
        assert scheduler.active_plans()["other"].status.error == ""
        assert "other" not in [overdue.subject for overdue in ledger.list_overdue()]

        await hours(1.1)
        assert (repository.backups, scheduler.list_waits()) == ([("data", 2.0), ("other", 2.0)], {})

    run_scenario(tmp_path, scenario)


def test_upload_of_a_week_holds_back_no_backup_even_if_it_is_interrupted(tmp_path: Path) -> None:
    async def scenario(
        repository: FakeRepository, start: Callable[[], BackupScheduler], hours: Callable[[float], Awaitable[None]]
    ) -> None:
        ledger = start_duty_ledger()

        def list_postponed() -> dict[str, str]:
            return {item.subject: item.cause for item in ledger.list_overdue() if item.duty == "backup retention"}

        repository.upload_hours = {"data": 168, "cache": 5}
        intervals = {"data": 24, "other": 1, "cache": 12}
        start().set_desired({name: make_placement(name, hours=every) for name, every in intervals.items()}, OFFSITE)
        await hours(20)
        assert list_postponed() == {}

        await hours(30)
        assert list_postponed().keys() == {"other", "cache"}
        assert "waits for the upload of volume data" in list_postponed()["other"]

        while "cache" in repository.uploading:
            await hours(0.1)
        repository.interrupted = {"data"}
        await hours(0.2)
        assert {name for name, _ in repository.retention_calls} == {"other", "cache"}
        assert list_postponed() == {}

        await hours(100)
        times = [hour for name, hour in repository.backups if name == "other"]
        assert times[-1] > 148
        assert max(later - earlier for earlier, later in pairwise(times)) < 1.6

    run_scenario(tmp_path, scenario)


def test_uploads_that_always_overlap_do_not_prevent_retention(tmp_path: Path) -> None:
    async def scenario(
        repository: FakeRepository, start: Callable[[], BackupScheduler], hours: Callable[[float], Awaitable[None]]
    ) -> None:
        repository.upload_hours = {"data": 3.1, "other": 4.3}
        start().set_desired({name: make_placement(name, hours=1) for name in repository.upload_hours}, OFFSITE)
        await hours(40)
        assert {name for name, _ in repository.retention_calls} == {"data", "other"}

    run_scenario(tmp_path, scenario)


def test_backup_dated_in_the_future_does_not_postpone_the_next(tmp_path: Path) -> None:
    async def scenario(
        repository: FakeRepository, start: Callable[[], BackupScheduler], hours: Callable[[float], Awaitable[None]]
    ) -> None:
        future = START + 480 * HOUR
        status = BackupStatus(target="offsite", since=future, last_success_at=future, last_attempt_at=future)
        (tmp_path / "plans.json").write_bytes(json.encode({"data": status}))
        repository.backups.append(("data", 480))
        start().set_desired({"data": make_placement("data")}, OFFSITE)
        await hours(1)
        assert repository.backups[1:] == [("data", 0.0)]

    run_scenario(tmp_path, scenario)
