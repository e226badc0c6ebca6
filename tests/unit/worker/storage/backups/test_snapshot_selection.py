"""Restore does not guess between the backups of a lost volume and those of its empty replacement."""

import re
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta

import pytest

from common.api.timestamps import parse_datetime
from common.errors import Conflict
from worker.storage.backups.operations import BackupSnapshot, select_backup_snapshot
from worker.storage.backups.series import format_backup_series_tag

START = datetime(2026, 5, 1, tzinfo=UTC)


def snapshot(node: str, hour: int, cluster: str = "", created: int | None = None) -> BackupSnapshot:
    """Return a snapshot. Manual backups have no `cluster`, and those of the previous release have no `created` hour."""
    tags = [f"cluster-{cluster}"] if cluster else []
    if created is not None:
        tags.append(format_backup_series_tag(START + timedelta(hours=created)))
    return BackupSnapshot(
        id=f"{node}{hour}", volume="data", node=node, time=START + timedelta(hours=hour, seconds=0.5), tags=tags
    )


def select(snapshots: Sequence[BackupSnapshot], node: str = "", at: str = "") -> str:
    """Return the ID of the snapshot that node `b` of the cluster `new` selects."""
    return select_backup_snapshot(
        snapshots, "data", own_origins=["b", "cluster-new"], node=node, latest=parse_datetime(at) if at else None
    ).id


@pytest.mark.parametrize(
    ("good", "empty"),
    [
        pytest.param(snapshot("a", 1, "old", 0), snapshot("b", 3, "new", 2), id="new cluster"),
        pytest.param(snapshot("a", 1, "old"), snapshot("b", 3, "new", 2), id="upgraded after the loss"),
        pytest.param(snapshot("a", 1, "old"), snapshot("b", 3, "new"), id="previous release"),
        pytest.param(snapshot("a", 1), snapshot("b", 3, "new", 2), id="manual backup of a lost node"),
        pytest.param(snapshot("b", 1, "new", 0), snapshot("b", 3, "new", 2), id="recreated in the same cluster"),
    ],
)
def test_ambiguous_restore_lists_flags_that_select_each_backup(good: BackupSnapshot, empty: BackupSnapshot) -> None:
    with pytest.raises(Conflict) as raised:
        select([good, empty])
    choices = re.findall(r"--from-node (\S+) --at (\S+)", raised.value.message)
    assert [select([good, empty], node, at) for node, at in choices] == [good.id, empty.id]


@pytest.mark.parametrize("created", [0, None])
def test_restore_is_unambiguous_once_the_restored_volume_is_backed_up(created: int | None) -> None:
    good, empty = snapshot("a", 0, "old", created), snapshot("b", 3, "new", 2)
    assert select([good, empty, snapshot("b", 4, "new", 0)]) == "b4"


def test_restore_is_unambiguous_after_a_move_or_an_upgrade() -> None:
    assert select([snapshot("a", 1, "new"), snapshot("a", 2, "new", 0), snapshot("b", 3, "new", 0)]) == "b3"


def test_recreated_volume_becomes_the_default_after_a_week() -> None:
    assert select([snapshot("b", 1, "new", 0), snapshot("b", 200, "new", 2)]) == "b200"


def test_node_flag_selects_among_manual_and_scheduled_backups_of_a_lost_node() -> None:
    assert select([snapshot("a", 1), snapshot("a", 2, "old", 0), snapshot("b", 4, "new", 3)], node="a") == "a2"
