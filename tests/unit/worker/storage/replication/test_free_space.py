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
    now, at = 100 * GB, 0.0
    room = FreeSpaceReporter(lambda: now, lambda: at)
    assert room.report() == 100 * GB
    for now, told in ((80, 100), (112, 100), (74, 74), (83, 74), (84, 84)):
        now, at = now * GB, at + MIN_REPORT_INTERVAL
        assert room.report() == told * GB


def test_reports_are_rate_limited_unless_the_disk_is_full() -> None:
    now, at = 100 * GB, 0.0
    room = FreeSpaceReporter(lambda: now, lambda: at)
    assert room.report() == 100 * GB
    now, at = 10 * GB, 1.0
    assert room.report() == 100 * GB
    now = 0
    assert room.report() == 0
    now, at = 50 * GB, DISK_FULL_HOLD_TIME
    assert room.report() == 0
    at += 1
    assert room.report() == 50 * GB
    now, at = 10 * GB, at + DISK_FULL_HOLD_TIME
    assert room.report() == 50 * GB


def test_free_space_excludes_a_reserve(tmp_path: Path) -> None:
    found = os.statvfs(tmp_path)
    assert 0 <= available_replica_space(tmp_path) < found.f_bavail * found.f_frsize
