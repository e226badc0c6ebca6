"""Tests parsing backup plans from labels and compose files."""

from typing import Any

import pytest

from common.model import BackupSchedule
from common.notation.backups import format_backup_label, parse_backup

HOUR = 3600 * 10**9


@pytest.mark.parametrize(
    ("given", "plan"),
    [
        ("offsite", BackupSchedule(to="offsite", every=24 * HOUR)),
        ({"to": "offsite"}, BackupSchedule(to="offsite", every=24 * HOUR)),
        ("/mnt/b every=90m  last=3", BackupSchedule(to="/mnt/b", every=HOUR * 3 // 2, keep={"last": 3})),
        (
            {"to": "offsite", "every": "6h", "keep": {"daily": 7, "weekly": "4"}},
            BackupSchedule(to="offsite", every=6 * HOUR, keep={"daily": 7, "weekly": 4}),
        ),
    ],
)
def test_backup_plans_are_parsed(given: Any, plan: BackupSchedule) -> None:
    assert parse_backup(format_backup_label(given)) == plan


@pytest.mark.parametrize(
    ("given", "words"),
    [
        ("", "target is missing"),
        ("every=6h", "target is missing"),
        ({"every": "6h"}, "target is missing"),
        (["offsite"], "write a target and settings"),
        ({"to": "a", "kept": {}}, "unknown setting 'kept'"),
        ({"to": "a", "keep": 7}, "daily: 7"),
        ({"to": "a", "keep": {"dayly": 7}}, "unknown setting 'dayly'"),
        ("a daily=0", "from 1"),
        ("a daily=x", "whole number"),
        ("a every=1s", "once a minute"),
        ("a every=6", "invalid duration"),
    ],
)
def test_invalid_backup_plans_are_rejected(given: Any, words: str) -> None:
    with pytest.raises(ValueError, match=words):
        format_backup_label(given)
