"""Tests parsing backup plans from labels and compose files."""

from typing import Any

import pytest

from common.model import BackupSchedule
from common.notation.backups import format_backup_label, parse_backup_schedule, parse_schedule_options

HOUR = 3600 * 10**9


@pytest.mark.parametrize(
    ("value", "plan"),
    [
        ("offsite", BackupSchedule(to="offsite", every=24 * HOUR)),
        ({"to": "offsite"}, BackupSchedule(to="offsite", every=24 * HOUR)),
        ({"to": "offsite", "every": "1d12h"}, BackupSchedule(to="offsite", every=36 * HOUR)),
        ("/mnt/b every=90m  last=3", BackupSchedule(to="/mnt/b", every=HOUR * 3 // 2, keep={"last": 3})),
        (
            {"to": "offsite", "every": "6h", "keep": {"daily": 7, "weekly": "4"}},
            BackupSchedule(to="offsite", every=6 * HOUR, keep={"daily": 7, "weekly": 4}),
        ),
    ],
)
def test_backup_plans_are_parsed(value: Any, plan: BackupSchedule) -> None:
    assert parse_backup_schedule(format_backup_label(value)) == plan


def test_cluster_backup_interval_accepts_days() -> None:
    assert parse_schedule_options("offsite", "7d").every == 168 * HOUR


@pytest.mark.parametrize(
    ("value", "message"),
    [
        ("", "has no target"),
        ("every=6h", "has no target"),
        ("off", "remove the key"),
        (False, "remove the key"),
        ({"every": "6h"}, "has no target"),
        (["offsite"], "expected a target and options"),
        ({"to": "a", "kept": {}}, "unknown backup option 'kept'"),
        ({"to": "a", "keep": 7}, "daily: 7"),
        ({"to": "a", "keep": {"dayly": 7}}, "unknown backup option 'dayly'"),
        ("a daily=0", "must be between 1 and"),
        ("a daily=x", "must be an integer"),
        ("a every=1s", "between 1 minute and 366 days"),
        ("a every=6", "invalid duration"),
    ],
)
def test_invalid_backup_plans_are_rejected(value: Any, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        format_backup_label(value)
