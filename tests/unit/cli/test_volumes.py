"""Tests the columns of the cluster volume list."""

from datetime import UTC, datetime, timedelta
from typing import Any

from cli.commands.volume.manage import CLUSTER_COLUMNS


def test_backup_column_shows_last_backup_and_current_progress() -> None:
    def backup_column(**volume: Any) -> str:
        return CLUSTER_COLUMNS["Backup"][1](volume)

    earlier, now = ((datetime.now(UTC) - timedelta(minutes=m)).isoformat() for m in (180, 2))
    running = {"Since": now, "Percent": 40}
    assert backup_column(BackedUp=None, Saving=None) == ""
    assert backup_column(BackedUp=earlier) == "3 hours ago"
    assert backup_column(BackedUp=earlier, Saving=running) == "3 hours ago, in progress: 40% (started 2 minutes ago)"
    assert backup_column(BackedUp=None, Saving=running) == "in progress: 40% (started 2 minutes ago)"
