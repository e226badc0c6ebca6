"""Detects retention policies under which the first backup after a mistake can delete the last one from before it."""

from __future__ import annotations

from math import ceil

from msgspec.structs import replace

from common.model import SECOND, BackupSchedule

RECOMMENDED_HISTORY = 48 * 3600 * SECOND
RETENTION_RISK = "can delete the second-newest backup, which may be the last one from before a mistake"


def can_delete_second_newest(schedule: BackupSchedule) -> bool:
    """Return whether retention can delete a backup as soon as the next one exists.

    Every rule but `last` keeps one backup per period. No interval prevents two backups in one period, because a backup can be late,
    and some are taken immediately, such as a requested cluster backup.
    """
    return bool(schedule.keep) and schedule.keep.get("last", 0) < 2


def recommend_retention(schedule: BackupSchedule) -> BackupSchedule:
    """Return the schedule with a `last` that covers two days."""
    count = max(2, ceil(RECOMMENDED_HISTORY / schedule.every))
    others = {period: kept for period, kept in schedule.keep.items() if period != "last"}
    return replace(schedule, keep={"last": count, **others})


def suggest_volume_retention(schedule: BackupSchedule) -> str:
    rules = ", ".join(f"{period}: {count}" for period, count in recommend_retention(schedule).keep.items())
    return f"to keep two days of backups, use `keep: {{{rules}}}`"
