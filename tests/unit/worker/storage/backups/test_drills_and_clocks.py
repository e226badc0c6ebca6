"""Tests that neither a recovered copy of a cluster nor a wrong clock changes which backups are restored, retained or missed."""

import pytest
from msgspec.structs import replace

from common.errors import Conflict, NotFound
from common.model import BackupSchedule
from common.model.cluster_backups import BackupBranch
from common.protocol.backup_api import ScheduledVolume
from tests.unit.worker.storage.backups.test_recovery_selection import data, day, state
from worker.storage.backups.restore_check import describe_missing_backup
from worker.storage.backups.retention import select_expired_snapshots
from worker.storage.backups.selection import SnapshotQuery, find_restore_candidates
from worker.storage.backups.snapshots import BackupSnapshot, assign_snapshot_lineages, format_ordering_tags
from worker.storage.recovery.branches import find_inherited_tags, format_branch_tag, select_branch_history
from worker.storage.recovery.snapshots import select_cluster_snapshot

COPY = BackupBranch(id="prod.copy", parent="prod", started_at=day(5), inherits_until=day(5))


def original_state(number: int) -> BackupSnapshot:
    return replace(state("prod", number), tags=["series-prod-0", "cluster-prod"])


def copy_state(number: int) -> BackupSnapshot:
    return replace(state("copy", number), tags=["series-prod-1", "cluster-prod.copy", format_branch_tag(COPY)])


def copy_data(number: int) -> BackupSnapshot:
    return replace(data("a", number, COPY.id), tags=["cluster-prod.copy", "lineage-a", "epoch-2"])


def restore_candidates(snapshots: list[BackupSnapshot], cluster: str) -> list[str]:
    return [item.id for item in find_restore_candidates(snapshots, SnapshotQuery(origins=[f"cluster-{cluster}"]))]


def test_recovered_cluster_continues_a_lost_one() -> None:
    snapshots = [original_state(4), copy_state(6)]
    assert [select_cluster_snapshot(snapshots, "prod", at).id for at in (None, day(5))] == ["copy6", "prod4"]


def test_original_is_recovered_if_it_outlived_the_copy() -> None:
    snapshots = [original_state(4), copy_state(6), copy_data(7), original_state(9)]
    assert [select_cluster_snapshot(snapshots, "", at).id for at in (None, day(8))] == ["prod9", "prod4"]


def test_user_chooses_if_both_kept_running() -> None:
    snapshots = [original_state(4), data("a", 6), copy_state(7)]
    with pytest.raises(Conflict, match=r"(?s)--backup-id prod .*--backup-id prod.copy "):
        select_cluster_snapshot(snapshots, "", None)
    assert [select_cluster_snapshot(snapshots, "", None, id).id for id in ("prod", COPY.id)] == ["prod4", "copy7"]
    with pytest.raises(NotFound, match="backup ID other"):
        select_cluster_snapshot(snapshots, "", None, "other")


def test_copy_inherits_only_the_snapshots_from_before_its_recovery() -> None:
    snapshots = [data("a", 4), copy_data(6), data("a", 7)]
    inherited = find_inherited_tags([COPY], {})
    assert select_branch_history(snapshots, "prod", ["cluster-prod.copy"], inherited) == snapshots[:2]
    assert select_branch_history(snapshots, "prod", ["cluster-prod"], {}) == snapshots[::2]


def test_each_cluster_restores_and_expires_only_its_own_snapshots() -> None:
    snapshots = assign_snapshot_lineages([data("a", 4), copy_data(6), data("a", 7), copy_data(8)])
    assert [restore_candidates(snapshots, id) for id in ("prod", COPY.id, "new")] == [["a7"], ["a8"], ["a7", "a8"]]
    assert select_expired_snapshots(snapshots, "cluster-prod.copy", {"last": 1}) == ["a6"]


@pytest.mark.parametrize("days", [(10, 30, 11), (10, 30, 10, 11), (10, 11, 1), (10, 30, 10)])
def test_last_backup_is_restored_and_retained_whatever_its_date(days: tuple[int, ...]) -> None:
    taken: list[BackupSnapshot] = []
    for index, number in enumerate(days):
        snapshot = data("a", number)
        now = snapshot.time.replace(minute=index)
        taken.append(replace(snapshot, id=str(index), time=now, tags=snapshot.tags + format_ordering_tags(taken, now)))

    snapshots = assign_snapshot_lineages(reversed(taken))
    *earlier, last = (item.id for item in taken)
    assert restore_candidates(snapshots, "prod") == [last]
    assert select_expired_snapshots(snapshots, "cluster-prod", {"last": 1}) == earlier
    assert select_expired_snapshots(snapshots, "cluster-prod", {"last": 1, "daily": 1}) == earlier
    assert last not in select_expired_snapshots(snapshots, "cluster-prod", {"daily": 1})


@pytest.mark.parametrize(
    ("snapshots", "expected"),
    [
        ([], "no backup"),
        ([data("b", 10)], "no backup"),
        ([data("a", 7), copy_data(10)], "overdue"),
        ([data("a", 20)], "future"),
    ],
)
def test_missing_backup_is_reported(snapshots: list[BackupSnapshot], expected: str) -> None:
    volume = ScheduledVolume(name="data", lineage="a", schedule=BackupSchedule(to="offsite"))
    assert expected in describe_missing_backup(volume, assign_snapshot_lineages(snapshots), "cluster-prod", day(10))
    assert not describe_missing_backup(volume, assign_snapshot_lineages([data("a", 9)]), "cluster-prod", day(10))
