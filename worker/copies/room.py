"""How much space this node has for copies of volumes, as the managers hear it: roughly, so that they seldom hear of it."""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from pathlib import Path

from worker.copies.steps import reserved_bytes

MIN_REPORT_INTERVAL = 300.0  # seconds between two figures, unless the disk is full
DISK_FULL_HOLD_TIME = 30.0  # seconds until a disk that was full may have room again


def available_replica_space(folder: Path) -> int:
    """Bytes that copies may take now."""
    found = os.statvfs(folder)
    return max(found.f_bavail * found.f_frsize - reserved_bytes(found), 0)


class FreeSpaceReporter:
    """`told` stays the same until the truth is a quarter less or an eighth more."""

    def __init__(self, look: Callable[[], int], clock: Callable[[], float] = time.monotonic) -> None:
        self._measure = look
        self._clock = clock
        self._reported_bytes = 0
        self._next_report_time = 0.0  # from when on another figure may come

    def report(self) -> int:
        now, at = self._measure(), self._clock()
        if (
            at >= self._next_report_time or not now
        ) and not self._reported_bytes * 6 <= now * 8 <= self._reported_bytes * 9:
            self._reported_bytes, self._next_report_time = (
                now,
                at + (MIN_REPORT_INTERVAL if now else DISK_FULL_HOLD_TIME),
            )
        return self._reported_bytes
