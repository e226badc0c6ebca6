"""Tests which backup in another node's directory a restore reports."""

from datetime import UTC, datetime, timedelta

import pytest

from common.model import EPOCH
from common.net.tunnel_api import NodeLocation
from common.protocol.backup_api import VolumeHolder
from worker.storage.backups.directories import NodeBackups, describe_missed_backup, find_missed_backup
from worker.storage.backups.selection import SnapshotQuery, parse_restore_point
from worker.storage.backups.snapshots import BackupSnapshot

QUERY = SnapshotQuery(lineage="a1", origins=("new", "cluster-1"))


def at(hour: float) -> datetime:
    return datetime(2026, 5, 1, tzinfo=UTC) + timedelta(hours=hour)


def backup(node: str, hour: float) -> BackupSnapshot:
    tags = ["cluster-1", "lineage-a1", "epoch-1"]
    return BackupSnapshot(id=f"{node}{hour}", volume="data", node=node, time=at(hour), tags=tags, lineage="a1", epoch=1)


def former_primary(snapshots: list[BackupSnapshot] | None, reported: datetime = EPOCH) -> list[NodeBackups]:
    holder = VolumeHolder(node=NodeLocation(node_id="old", host="node1"), backed_up_at=reported)
    return [NodeBackups(holder, snapshots)]


@pytest.mark.parametrize(
    ("own", "others", "query", "hour"),
    [
        ([backup("new", 1)], former_primary([backup("old", 2)]), QUERY, 2),
        ([], former_primary([backup("old", 1), backup("old", 2)]), QUERY, 2),
        ([backup("new", 3)], former_primary([backup("old", 2)]), QUERY, None),
        ([backup("old", 2)], former_primary([backup("old", 2)]), QUERY, None),
        ([backup("new", 3)], former_primary([backup("old", 2)]), QUERY._replace(latest=at(2.5)), 2),
        ([backup("new", 1)], former_primary([backup("old", 2)]), QUERY._replace(id="new"), None),
        ([backup("new", 3)], former_primary([backup("old", 2)]), QUERY._replace(id="old"), 2),
        ([backup("new", 1)], former_primary(None, at(2)), QUERY, 2),
        ([backup("new", 3)], former_primary(None, at(2)), QUERY, None),
        ([backup("old", 1.95)], former_primary(None, at(2)), QUERY, None),
        ([], former_primary(None), QUERY, None),
    ],
    ids=[
        "newer",
        "only",
        "older",
        "shared",
        "point in time",
        "own ID",
        "other ID",
        "down and newer",
        "down and older",
        "down and shared",
        "down without backups",
    ],
)
def test_backup_on_another_node_is_reported_only_if_the_restore_would_prefer_it(
    own: list[BackupSnapshot], others: list[NodeBackups], query: SnapshotQuery, hour: int | None
) -> None:
    missed = find_missed_backup(own, others, query)
    assert (missed and missed.time) == (hour and at(hour))


def test_message_names_the_node_and_the_commands() -> None:
    missed = find_missed_backup([backup("new", 1)], former_primary([backup("old", 2)]), QUERY)
    assert missed is not None

    text = describe_missed_backup(missed, "data", "local", replaces_primary=True)
    assert text.startswith("node node1 has a newer backup of volume data")
    assert "`shoal volume move data node1 && shoal volume restore data --from local --snapshot old2 --in-place`" in text


@pytest.mark.parametrize(("text", "hours"), [("1d", 24), ("1d12h", 36), ("90m", 1.5)])
def test_restore_point_accepts_days(text: str, hours: float, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("time.time_ns", lambda: int(at(100).timestamp()) * 10**9)
    assert parse_restore_point(text).latest == at(100 - hours)
