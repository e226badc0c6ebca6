"""Compares stored times with the wall clock, which may have been wrong when they were stored.

A record of a past event that lies in the future must never postpone work until that date. Work that is safe to repeat, such as a
backup or a renewal, is due immediately. A waiting period that protects something, such as a retention period, starts again.
"""

from __future__ import annotations

import os
import time
from datetime import datetime, timedelta
from pathlib import Path
from typing import TypeVar

MAX_CLOCK_SKEW = timedelta(minutes=1)  # the difference between two clocks that is not considered an error

Time = TypeVar("Time", datetime, float)  # a float is in Unix seconds


def is_in_future(stored: Time, now: Time) -> bool:
    if isinstance(stored, datetime):
        return stored - now > MAX_CLOCK_SKEW
    return stored - now > MAX_CLOCK_SKEW.total_seconds()


def is_due(last: float, interval: float, now: float) -> bool:
    """Return whether work that was last done at `last` must be repeated."""
    return now - last >= interval or is_in_future(last, now)


def pending_deadline(since: datetime, delay: timedelta, now: datetime) -> datetime | None:
    """Return when a delay that started at `since` expires, or None if it has expired.

    A delay that started in the future counts as expired: a manager's or node's clock was wrong, and work must not stall because
    of that.
    """
    deadline = since + delay
    return deadline if now < deadline and not is_in_future(since, now) else None


def restart_if_future(since: Time, now: Time) -> Time:
    """Return when a waiting period started. The caller must store the result, or the period never ends."""
    return now if is_in_future(since, now) else since


def file_age(path: Path) -> float:
    """Return the seconds since a file was modified. A modification time in the future is reset, so that the file ages from now."""
    now = time.time()
    modified_at = path.stat().st_mtime
    if is_in_future(modified_at, now):
        os.utime(path)
        return 0.0
    return now - modified_at
