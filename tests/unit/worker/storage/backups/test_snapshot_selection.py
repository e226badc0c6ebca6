"""Restore and retention compare lineages and epochs, so a new, empty volume or a former primary never displaces good backups."""

import re
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta

import pytest

from common.errors import Conflict, InvalidArgument, NotFound
from worker.storage.backups.retention import select_expired_snapshots
from worker.storage.backups.selection import parse_restore_point, select_backup_snapshot
from worker.storage.backups.snapshots import (
    EMPTY_TAG,
    BackupSnapshot,
    assign_snapshot_lineages,
    format_snapshot_tags,
    format_snapshot_time,
)
from worker.volumes.epoch_record import VolumeIdentity

START = datetime(2026, 5, 1, tzinfo=UTC)
LAST_48_HOURS = [*range(186, 240, 6)]  # of ten days with a backup every six hours


def snapshot(
    id: str, cluster: str = "new", *, born: int | None = None, epoch: int = 1, manual: bool = False, empty: bool = False
) -> BackupSnapshot:
    """Return a snapshot whose ID is its node and hour, such as `a3`.

    `born` is the hour in which its lineage started, and also the lineage's ID. Snapshots from before 0.2.0 have none.
    """
    tags = [*([] if manual else [f"cluster-{cluster}"]), *([EMPTY_TAG] if empty else [])]
    if born is not None:
        tags += format_snapshot_tags(VolumeIdentity(str(born), epoch), START + timedelta(hours=born), cluster)
    time = START + timedelta(hours=int(id[1:]), seconds=0.5)
    return BackupSnapshot(id=id, volume="data", node=id[0], time=time, tags=tags)


def select(snapshots: Sequence[BackupSnapshot], *, at: str = "", node: str = "", lineage: str = "") -> str:
    """Return the ID of the snapshot that node `b` of the cluster `new` selects."""
    query = parse_restore_point(at)._replace(node=node, lineage=lineage, origins=["b", "cluster-new"])
    return select_backup_snapshot(assign_snapshot_lineages(snapshots), "data", query).id


def expire(snapshots: Sequence[BackupSnapshot], **keep: int) -> list[str]:
    return select_expired_snapshots(assign_snapshot_lineages(snapshots), "cluster-new", keep)


@pytest.mark.parametrize(
    ("first", "second"),
    [
        pytest.param(snapshot("a1", "old", born=0), snapshot("b3", born=2), id="new cluster"),
        pytest.param(snapshot("a1", "old", born=0), snapshot("b300", born=2), id="new cluster, weeks later"),
        pytest.param(snapshot("a1", "old"), snapshot("b3", born=2), id="upgraded after the loss"),
        pytest.param(snapshot("a1", "old"), snapshot("b3"), id="before 0.2.0"),
        pytest.param(snapshot("a1", manual=True), snapshot("b3", born=2), id="manual backup of a lost node"),
        pytest.param(snapshot("b1", born=0), snapshot("b3", born=2), id="recreated in the same cluster"),
        pytest.param(snapshot("b1"), snapshot("b3", born=2), id="recreated before the upgrade"),
        pytest.param(snapshot("b1", born=0, manual=True), snapshot("b3", born=2, manual=True), id="recreated, manual"),
        pytest.param(snapshot("a1", manual=True), snapshot("c2", manual=True), id="two other nodes"),
        pytest.param(snapshot("b1", born=0, epoch=2), snapshot("a2", born=0), id="isolated former primary"),
        pytest.param(snapshot("b1", born=0), snapshot("c2", "test", born=0, epoch=2), id="copy in a test cluster"),
    ],
)
def test_ambiguous_restore_lists_a_command_for_each_backup(first: BackupSnapshot, second: BackupSnapshot) -> None:
    with pytest.raises(Conflict) as raised:
        select([first, second])
    choices = re.findall(r"shoal volume restore data --snapshot (\S+)", raised.value.message)
    assert [select([first, second], at=f"snapshot:{id}") for id in choices] == [first.id, second.id]


@pytest.mark.parametrize(
    ("snapshots", "expected"),
    [
        pytest.param(
            [snapshot("a1"), snapshot("a2", born=0), snapshot("b3", born=0, epoch=2)], "b3", id="upgrade, move"
        ),
        pytest.param([snapshot("b1", born=0), snapshot("a2", born=0, manual=True)], "a2", id="manual on another node"),
        pytest.param([snapshot("a1"), snapshot("b2"), snapshot("a3", manual=True)], "a3", id="untagged manual backup"),
        pytest.param([snapshot("a1", "old"), snapshot("c2", "old")], "c2", id="only the lost cluster"),
        pytest.param([snapshot("a1", "old", born=0), snapshot("b3", born=2, empty=True)], "a1", id="never had files"),
        pytest.param([snapshot("b1", born=0), snapshot("b2", born=0, empty=True)], "b2", id="emptied by its user"),
        pytest.param([snapshot("b1", born=0), snapshot("b200", born=2)], "b200", id="recreated a week earlier"),
        pytest.param(
            [snapshot("a1", "old", born=0), snapshot("b3", born=2), snapshot("b4", born=0, epoch=2)],
            "b4",
            id="restored and backed up again",
        ),
        pytest.param([snapshot(id, manual=True) for id in ("a1", "b2", "b3", "a4")], "b3", id="same name on two nodes"),
    ],
)
def test_unambiguous_restore_selects_newest_backup(snapshots: Sequence[BackupSnapshot], expected: str) -> None:
    assert select(snapshots) == expected


def test_restore_prefers_the_lineage_of_the_existing_volume() -> None:
    assert select([snapshot("a1", "old", born=0), snapshot("b3", born=2)], lineage="0") == "a1"


def test_displayed_time_selects_its_snapshot() -> None:
    snapshots = [snapshot("a1", "old", born=0), snapshot("b3", born=2), snapshot("b4", born=2)]
    assert [select(snapshots, at=format_snapshot_time(item)) for item in snapshots] == ["a1", "b3", "b4"]


def test_node_and_time_narrow_the_choice() -> None:
    snapshots = [snapshot("a1", "old", born=0), snapshot("a2", "old", born=0), snapshot("b4", born=3)]
    assert select(snapshots, node="a") == "a2"
    assert select(snapshots, at="2026-05-01T01:30:00Z") == "a1"
    assert select(snapshots, node="b", at="2026-05-01T04:00:01Z") == "b4"


def test_restore_point_without_a_single_match_is_rejected() -> None:
    snapshots = [snapshot("a1"), snapshot("a2")]
    with pytest.raises(NotFound, match="the oldest was taken at 2026-05-01T01:00:00Z"):
        select(snapshots, at="2026-04-01T00:00:00Z")
    with pytest.raises(NotFound, match="with ID f"):
        select(snapshots, at="snapshot:f")
    with pytest.raises(Conflict, match="more than one snapshot ID starts with a"):
        select(snapshots, at="snapshot:a")
    with pytest.raises(InvalidArgument):
        select(snapshots, at="snapshot:")


@pytest.mark.parametrize("born", [0, None])
def test_retention_keeps_the_lineage_of_a_lost_volume(born: int | None) -> None:
    lost = [snapshot("a0", born=born), snapshot("a1", born=born)]
    assert expire([*lost, snapshot("b3"), snapshot("b4", born=2), snapshot("b5", born=2)], last=1) == ["b3", "b4"]


def test_former_primary_does_not_expire_backups_of_its_successor() -> None:
    snapshots = [
        snapshot("a1", born=0),
        snapshot("b2", born=0, epoch=2),
        snapshot("a3", born=0),
        snapshot("a4", born=0),
    ]
    assert expire(snapshots, last=1) == ["a1", "a3"]


def test_retention_ignores_manual_backups_and_other_clusters() -> None:
    snapshots = [snapshot("b1", born=0, manual=True), snapshot("a2", "old", born=0), snapshot("b3", born=0)]
    assert expire(snapshots, last=1) == []


@pytest.mark.parametrize(
    ("keep", "hours"),
    [
        ({"last": 2}, [228, 234]),
        ({"last": 1, "hourly": 1, "daily": 3}, [186, 210, 234]),
        ({"daily": 4}, [162, *LAST_48_HOURS]),
        ({"weekly": 2}, [66, *LAST_48_HOURS]),  # May 3 is a Sunday
        ({"monthly": 2}, [0, *LAST_48_HOURS]),
        ({"yearly": 1}, LAST_48_HOURS),
        ({}, [*range(0, 240, 6)]),
    ],
)
def test_retention_keeps_the_newest_backup_of_each_period(keep: dict[str, int], hours: list[int]) -> None:
    expired = expire([snapshot(f"b{hour}", born=0) for hour in range(0, 240, 6)], **keep)
    assert [hour for hour in range(0, 240, 6) if f"b{hour}" not in expired] == hours


def test_first_backup_after_a_mistake_does_not_expire_the_last_good_one() -> None:
    snapshots = [snapshot(f"b{hour}", born=0) for hour in (0, 1, 100, 101)]
    assert expire(snapshots, daily=1) == ["b0", "b1"]
    assert expire(snapshots, daily=1, last=1) == ["b0", "b1", "b100"]


@pytest.mark.parametrize("interval", [49, 72, 168])
def test_last_good_backup_is_retained_even_if_it_is_older_than_48_hours(interval: int) -> None:
    snapshots = [snapshot(f"b{number * interval}", born=0) for number in range(4)]
    assert expire(snapshots, monthly=3) == [f"b{interval}"]
