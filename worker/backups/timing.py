"""When a volume is saved next. Pure functions of what is known of it; times are Unix seconds."""

from __future__ import annotations

from math import ceil
from zlib import crc32

import msgspec

from common.backoff import backoff_delay
from common.model import BackupPlan

DEFAULT_INTERVAL = 24 * 3600.0  # seconds between backups where a plan does not say it
MIN_RETRY_DELAY, MAX_RETRY_DELAY = 60.0, 3600.0  # seconds until the next try after failures
PRUNE_INTERVAL = DEFAULT_INTERVAL  # between two times that a repository's space is freed


class BackupStatus(msgspec.Struct, frozen=True, kw_only=True):
    """What became of a volume's plan. `since`: when it began to be followed here. `began`: when the last backup began that went well, 0
    where there is none, with its `seconds` and the volume's `size` in bytes. `tried`: when the last one began. `trouble`: why it failed, or
    why old ones stayed."""

    target: str
    since: float
    began: float = 0.0
    seconds: float = 0.0
    size: int = 0
    tried: float = 0.0
    failures: int = 0
    trouble: str = ""


def next_backup_time(plan: BackupPlan, name: str, saved: BackupStatus) -> float:
    """At the same distance from the beginning of time, other volumes at others: a restart neither doubles nor skips one."""
    every = backup_interval(plan)
    if saved.failures:
        return saved.tried + backoff_delay(
            saved.failures - 1, MIN_RETRY_DELAY, max(MIN_RETRY_DELAY, min(MAX_RETRY_DELAY, every / 2))
        )
    if not saved.began:
        return saved.since
    phase = crc32(name.encode()) % every
    return phase + every * ceil((saved.began + every / 2 - phase) / every)


def backup_interval(plan: BackupPlan) -> float:
    """Seconds between two backups."""
    return plan.every / 1e9 or DEFAULT_INTERVAL


def is_overdue(plan: BackupPlan, saved: BackupStatus, now: float) -> bool:
    """Whether the last good one is too old: one was left out, and the next one, too."""
    return now - (saved.began or saved.since) > 2 * backup_interval(plan)
