"""Tests which snapshots `shoal cluster recover` restores."""

from datetime import UTC, datetime

import pytest

from common.errors import Conflict, NotFound
from common.protocol.cluster_recovery import InventoryVolume
from worker.storage.backups.snapshots import BackupSnapshot, assign_snapshot_lineages
from worker.storage.recovery.snapshots import select_cluster_snapshot, select_volume_snapshot


def day(number: int) -> datetime:
    return datetime(2026, 5, number, tzinfo=UTC)


def state(cluster: str, number: int, series: int = 0) -> BackupSnapshot:
    tags = [f"series-{cluster}-{series}"]
    return BackupSnapshot(id=f"{cluster}{number}", volume=".cluster", node="n", time=day(number), tags=tags)


def data(lineage: str, number: int, cluster: str = "prod") -> BackupSnapshot:
    tags = [f"cluster-{cluster}", f"lineage-{lineage}", "epoch-1"]
    return BackupSnapshot(id=f"{lineage}{number}", volume="data", node=cluster, time=day(number), tags=tags)


def select_volume(lineage: str, *snapshots: BackupSnapshot, latest: datetime | None = None) -> str:
    """Select for the cluster prod, whose state was backed up on day 10."""
    volume = InventoryVolume(name="data", lineage=lineage)
    return select_volume_snapshot(assign_snapshot_lineages(snapshots), volume, ["cluster-prod"], day(10), latest).id


def test_newest_cluster_backup_up_to_a_time_is_selected_across_series() -> None:
    snapshots = [state("prod", 1), state("prod", 2), state("prod", 3, series=1), data("a", 4)]
    assert [select_cluster_snapshot(snapshots, "", latest).id for latest in (None, day(2))] == ["prod3", "prod2"]
    with pytest.raises(NotFound, match="the oldest was taken at 2026-05-02"):
        select_cluster_snapshot(snapshots[1:], "", day(1))
    with pytest.raises(NotFound, match="has no cluster backup"):
        select_cluster_snapshot(snapshots[3:], "", None)


def test_user_chooses_among_clusters_that_share_a_repository() -> None:
    snapshots = [state("prod", 1), state("staging", 2)]
    with pytest.raises(Conflict, match=r"(?s)--cluster prod .*--cluster staging "):
        select_cluster_snapshot(snapshots, "", None)
    assert select_cluster_snapshot(snapshots, "pr", None).id == "prod1"


def test_volume_is_restored_from_the_lineage_in_the_cluster_state() -> None:
    snapshots = data("a", 7), data("b", 8), data("b", 9), data("c", 11, "staging")
    assert (select_volume("b", *snapshots), select_volume("b", *snapshots, latest=day(8))) == ("b9", "b8")


def test_backups_of_a_namesake_are_not_restored() -> None:
    for lineage, snapshot in (("b", data("a", 7)), ("", data("a", 11, "staging"))):
        with pytest.raises(NotFound, match="of another volume"):
            select_volume(lineage, snapshot)
