"""Tests the retention of the cluster backups that the first off-site target schedules."""

from datetime import UTC, datetime, timedelta
from unittest.mock import AsyncMock, Mock

import pytest

from common.errors import Forbidden, ShoalError, Unavailable
from manager.state.backups.cluster_backup_plan import DEFAULT_PLAN_RETENTION
from worker.storage.backups.retention import select_expired_snapshots
from worker.storage.backups.snapshots import BackupSnapshot
from worker.storage.recovery.saving import ClusterBackupWriter


def list_retained_days(keep: dict[str, int]) -> set[str]:
    start = datetime(2026, 1, 1, tzinfo=UTC)
    snapshots = [
        BackupSnapshot(id=str(day), volume="data", node="n", time=start + timedelta(days=day), tags=["tag"])
        for day in range(1000)
    ]
    return {snapshot.id for snapshot in snapshots} - {*select_expired_snapshots(snapshots, "tag", keep)}


def test_state_is_retained_for_the_day_of_each_volume_backup() -> None:
    retained = list_retained_days(DEFAULT_PLAN_RETENTION)
    assert list_retained_days({"daily": 30, "weekly": 12, "monthly": 24, "yearly": 5}) <= retained
    assert len(retained) < 120


@pytest.mark.parametrize(
    ("error", "is_default", "is_reported"),
    [
        (Forbidden("append-only"), True, False),
        (Forbidden("append-only"), False, True),
        (Unavailable("down"), True, True),
    ],
)
async def test_append_only_server_is_no_error_for_the_default_schedule(
    error: ShoalError, is_default: bool, is_reported: bool
) -> None:
    repository = Mock(forget_expired=AsyncMock(side_effect=error))
    writer = ClusterBackupWriter(Mock(), Mock(), Mock())
    assert bool(await writer._apply_retention(repository, "tag", Mock(is_default=is_default))) == is_reported
