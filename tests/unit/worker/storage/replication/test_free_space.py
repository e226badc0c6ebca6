"""A node reports its free space to the managers only after significant changes."""

import os
from pathlib import Path

from worker.storage.replication.free_space import (
    DISK_FULL_HOLD_TIME,
    MIN_REPORT_INTERVAL,
    FreeSpaceReporter,
    available_replica_space,
)

GB = 10**9


def test_small_changes_are_not_reported() -> None:
    free, clock = 100 * GB, 0.0
    reporter = FreeSpaceReporter(lambda: free, lambda: clock)
    assert reporter.smoothed_free_bytes() == 100 * GB
    for free, expected in ((80, 100), (112, 100), (74, 74), (83, 74), (84, 84)):
        free, clock = free * GB, clock + MIN_REPORT_INTERVAL
        assert reporter.smoothed_free_bytes() == expected * GB


def test_reports_are_rate_limited_unless_the_disk_is_full() -> None:
    free, clock = 100 * GB, 0.0
    reporter = FreeSpaceReporter(lambda: free, lambda: clock)
    assert reporter.smoothed_free_bytes() == 100 * GB
    free, clock = 10 * GB, 1.0
    assert reporter.smoothed_free_bytes() == 100 * GB
    free = 0
    assert reporter.smoothed_free_bytes() == 0
    free, clock = 50 * GB, DISK_FULL_HOLD_TIME
    assert reporter.smoothed_free_bytes() == 0
    clock += 1
    assert reporter.smoothed_free_bytes() == 50 * GB
    free, clock = 10 * GB, clock + DISK_FULL_HOLD_TIME
    assert reporter.smoothed_free_bytes() == 50 * GB


def test_free_space_excludes_a_reserve(tmp_path: Path) -> None:
    stats = os.statvfs(tmp_path)
    assert 0 <= available_replica_space(tmp_path) < stats.f_bavail * stats.f_frsize
