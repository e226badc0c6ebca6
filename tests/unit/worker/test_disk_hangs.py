"""Tests when a pending write counts as a disk that hangs for good, and when a read-only disk is treated like one."""

import asyncio
import errno
import threading
from pathlib import Path

import pytest

from common.errors import Unavailable
from common.model import NodeDescription
from tests.harness.wait import eventually
from worker.disk.hangs import MAX_DISK_STALL, PROBE_INTERVAL, DiskHangDetector


async def test_disk_hangs_from_a_minute_into_a_write_until_it_completes() -> None:
    now = 0.0
    written: list[Path] = []
    pool_responds = threading.Event()

    def write(directory: Path) -> None:
        written.append(directory)
        if directory.name == "pool":
            pool_responds.wait(60)

    detector = DiskHangDetector([Path("/root"), Path("/pool")], lambda: True, write, lambda: now)
    probe = asyncio.create_task(detector.probe())
    await eventually(lambda: len(written) == 2)
    now = MAX_DISK_STALL
    detector.require_working()

    now += 1
    with pytest.raises(Unavailable, match="the disk that holds /pool"):
        detector.require_working()

    pool_responds.set()
    await probe
    detector.require_working()


async def test_failed_write_is_no_hang(tmp_path: Path) -> None:
    now = 0.0
    detector = DiskHangDetector([tmp_path, tmp_path / "missing"], lambda: True, clock=lambda: now)
    await detector.probe()
    now += 2 * MAX_DISK_STALL
    detector.require_working()


class FailingPool:
    """Fails the writes to /pool with `error`, while those to /root succeed."""

    def __init__(self, error: int) -> None:
        self.error = error
        self.detector = DiskHangDetector([Path("/root"), Path("/pool")], lambda: True, self._write)

    def _write(self, directory: Path) -> None:
        if self.error and directory.name == "pool":
            raise OSError(self.error, "the write failed")

    async def probe_for(self, seconds: float) -> None:
        for _ in range(int(seconds / PROBE_INTERVAL)):
            await self.detector.probe()

    @property
    def reported_directory(self) -> str:
        return self.detector.describe(NodeDescription()).read_only_directory


@pytest.mark.parametrize("error", [errno.EROFS, errno.EIO])
async def test_read_only_disk_is_reported_immediately_and_fails_after_a_minute(error: int) -> None:
    pool = FailingPool(error)
    await pool.detector.probe()
    assert pool.reported_directory == "/pool"
    await pool.probe_for(MAX_DISK_STALL - PROBE_INTERVAL)
    pool.detector.require_working()

    for pool.error in (errno.EROFS, errno.EIO):
        await pool.detector.probe()
        with pytest.raises(Unavailable, match="/pool has been read-only"):
            pool.detector.require_working()

    pool.error = 0
    await pool.detector.probe()
    pool.detector.require_working()
    assert pool.reported_directory == ""


async def test_successful_write_restarts_the_minute() -> None:
    pool = FailingPool(errno.EROFS)
    for pool.error in (errno.EROFS, 0, errno.EROFS):
        await pool.probe_for(MAX_DISK_STALL)
        pool.detector.require_working()


@pytest.mark.parametrize("error", [errno.ENOSPC, errno.EDQUOT])
async def test_full_disk_never_counts(error: int) -> None:
    pool = FailingPool(error)
    await pool.probe_for(3 * MAX_DISK_STALL)
    pool.detector.require_working()
    assert pool.reported_directory == ""
