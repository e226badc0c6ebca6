"""Tests the columns of the cluster volume list, and the outcome of a move."""

import time
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from typing import Any

import pytest

from cli.api.errors import CliError
from cli.commands.volume import move
from cli.commands.volume.manage import CLUSTER_COLUMNS

LOSS = {"At": "2026-01-01T00:00:00Z", "Message": "volume data resumed from a replica", "Next": "revert it"}


def test_backup_column_shows_last_backup_and_current_progress() -> None:
    def backup_column(**volume: Any) -> str:
        return CLUSTER_COLUMNS["Backup"][1](volume)

    earlier, now = ((datetime.now(UTC) - timedelta(minutes=m)).isoformat() for m in (180, 2))
    running = {"Since": now, "Percent": 40}
    assert backup_column(BackedUp=None, Saving=None) == ""
    assert backup_column(BackedUp=earlier) == "3 hours ago"
    assert backup_column(BackedUp=earlier, Saving=running) == "3 hours ago, in progress: 40% (started 2 minutes ago)"
    assert backup_column(BackedUp=None, Saving=running) == "in progress: 40% (started 2 minutes ago)"


def wait_for_move_to_b(outcome: dict[str, Any], known_losses: list[dict[str, Any]]) -> str:
    polls = iter([{"Home": "a", "Moving": "b", "Closed": False, "Trouble": ""}, outcome])
    session: Any = SimpleNamespace(
        client=SimpleNamespace(clock=time, get=lambda path: [{"Name": "data", **next(polls)}])
    )
    return move.wait_for_move(session, "data", known_losses)


def test_move_fails_unless_the_volume_reaches_its_target_without_a_new_loss(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(move, "POLL_INTERVAL", 0)
    assert wait_for_move_to_b({"Home": "b", "Losses": [LOSS]}, [LOSS]) == "b"
    with pytest.raises(CliError, match="resumed from a replica"):
        wait_for_move_to_b({"Home": "b", "Losses": [LOSS]}, [])
    with pytest.raises(CliError, match="canceled or redirected: data is on c"):
        wait_for_move_to_b({"Home": "c"}, [])
