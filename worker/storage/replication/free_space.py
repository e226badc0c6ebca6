"""Reports the free space for replicas to the managers, with hysteresis so that updates are rare."""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path

from worker.storage.replication.steps import reserved_disk_bytes
from worker.volumes.pool.space import measure_filesystem

MIN_REPORT_INTERVAL = 300.0  # minimum seconds between updates, unless the disk fills up
DISK_FULL_HOLD_TIME = 30.0  # seconds before a full disk may be reported as having space


def available_replica_space(directory: Path) -> int:
    """Return the bytes that replicas may use: the free space minus the reserve."""
    disk = measure_filesystem(directory)
    return max(disk.f_bavail * disk.f_frsize - reserved_disk_bytes(disk), 0)


class FreeSpaceReporter:
    """Smooths the result of `measure`. The reported value changes only when free space falls 25% or rises 12.5%."""

    def __init__(self, measure: Callable[[], int], clock: Callable[[], float] = time.monotonic) -> None:
        self._measure = measure
        self._clock = clock
        self._reported_bytes = 0
        self._next_report_time = 0.0  # earliest time of the next update

    def smoothed_free_bytes(self) -> int:
        free, timestamp = self._measure(), self._clock()
        if (
            timestamp >= self._next_report_time or not free
        ) and not self._reported_bytes * 6 <= free * 8 <= self._reported_bytes * 9:
            self._reported_bytes, self._next_report_time = (
                free,
                timestamp + (MIN_REPORT_INTERVAL if free else DISK_FULL_HOLD_TIME),
            )
        return self._reported_bytes
