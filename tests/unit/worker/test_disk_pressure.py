"""Tests the disk settings, and the thresholds and reactions of the disk pressure monitor."""

import asyncio
import os
from pathlib import Path

import pytest

from common.disk_settings import parse_disk_amount, parse_image_retention
from common.errors import InvalidArgument, ShoalError
from common.model import NodeDescription
from common.model.disk_consumer import VOLUME, DiskConsumer
from common.settings import DaemonSettings
from tests.harness.wait import eventually
from worker.disk.consumers import Candidate, find_largest
from worker.disk.pressure import DiskPressureMonitor, DiskShortage, has_disk_pressure

MIB, GIB = 1 << 20, 1 << 30
DEFAULT_MIN_FREE = parse_disk_amount("min-free-disk", DaemonSettings().min_free_disk)


def disk(size: int, free: int, inodes: int = 0, free_inodes: int = 0) -> os.statvfs_result:
    return os.statvfs_result((1, 1, size, free, free, inodes, free_inodes, free_inodes, 0, 255))


@pytest.mark.parametrize(("text", "expected"), [("5%", 5 * GIB), ("2g", 2 * GIB), ("1%, 2g", GIB), ("0", 0)])
def test_disk_amount_is_the_smaller_of_its_parts(text: str, expected: int) -> None:
    assert parse_disk_amount("min-free-disk", text).resolve(100 * GIB) == expected


@pytest.mark.parametrize("text", ["", "much", "-1", "5%,", "80%", "%", "1e9"])
def test_invalid_disk_amount_is_rejected(text: str) -> None:
    with pytest.raises(InvalidArgument, match="invalid min-free-disk"):
        parse_disk_amount("min-free-disk", text)


@pytest.mark.parametrize("text", ["", "24", "-1h", "never"])
def test_invalid_image_retention_is_rejected(text: str) -> None:
    with pytest.raises(InvalidArgument, match="invalid image-retention"):
        parse_image_retention(text)


@pytest.mark.parametrize(
    ("status", "starts", "continues"),
    [
        (disk(4000 * GIB, 4 * GIB), False, False),
        (disk(4000 * GIB, 2500 * MIB), False, True),
        (disk(4000 * GIB, GIB), True, True),
        (disk(10 * GIB, GIB), False, False),
        (disk(10 * GIB, 400 * MIB), True, True),
        (disk(100 * GIB, 50 * GIB, 10**7, 10**5), False, False),
        (disk(100 * GIB, 50 * GIB, 10**7, 100), True, True),
    ],
)
def test_default_thresholds(status: os.statvfs_result, starts: bool, continues: bool) -> None:
    assert has_disk_pressure(status, DEFAULT_MIN_FREE, had_pressure=False) is starts
    assert has_disk_pressure(status, DEFAULT_MIN_FREE, had_pressure=True) is continues


def test_zero_disables_the_check() -> None:
    assert not has_disk_pressure(disk(GIB, 0, 100, 0), parse_disk_amount("min-free-disk", "0"), had_pressure=False)


@pytest.mark.parametrize(
    ("status", "is_full"),
    [
        (disk(GIB, 20 * MIB), False),
        (disk(GIB, 32 << 10), True),
        (disk(GIB, GIB, 10**5, 100), False),
        (disk(GIB, GIB, 10**5, 0), True),
    ],
)
def test_full_disk_is_reported_even_if_pressure_is_disabled(
    monkeypatch: pytest.MonkeyPatch, status: os.statvfs_result, is_full: bool
) -> None:
    monkeypatch.setattr(os, "statvfs", lambda _: status)
    monitor = DiskPressureMonitor(Path("/"), parse_disk_amount("min-free-disk", "0"), [])
    assert monitor.describe(NodeDescription()).disk_full is is_full


async def test_reclaimers_run_in_order_until_there_is_enough_space(monkeypatch: pytest.MonkeyPatch) -> None:
    free, calls = [GIB], list[str]()
    monkeypatch.setattr(os, "statvfs", lambda _: disk(100 * GIB, free[0]))

    async def fail(_: int) -> None:
        calls.append("fail")
        raise ShoalError("broken")

    async def free_space(target: int) -> None:
        calls.append("free")
        free[0] = target

    monitor = DiskPressureMonitor(Path("/"), DEFAULT_MIN_FREE, [fail, free_space, fail])
    assert monitor.describe(NodeDescription()).disk_pressure
    task = asyncio.create_task(monitor.run())
    await eventually(lambda: not monitor.has_pressure, "the pressure ends")
    task.cancel()
    assert (calls, free) == (["fail", "free"], [3 * GIB])


@pytest.mark.parametrize(
    ("status", "shortage"),
    [
        (disk(100 * GIB, 50 * GIB, 10**6, 10**5), None),
        (disk(100 * GIB, GIB, 10**6, 10**5), DiskShortage(False, 99 * GIB, True, True)),
        (disk(100 * GIB, 0), DiskShortage(False, 100 * GIB, True, True)),
        (disk(100 * GIB, 50 * GIB, 10**6, 100), DiskShortage(True, 10**6 - 100, True, True)),
    ],
)
def test_shortage_names_what_is_scarce(
    monkeypatch: pytest.MonkeyPatch, status: os.statvfs_result, shortage: DiskShortage | None
) -> None:
    monkeypatch.setattr(os, "statvfs", lambda _: status)
    assert DiskPressureMonitor(Path("/"), DEFAULT_MIN_FREE, []).shortage == shortage


async def test_largest_consumer_is_measured_in_what_is_scarce(tmp_path: Path) -> None:
    names = ("large", "many", "removed")
    candidates = [Candidate(DiskConsumer(kind=VOLUME, name=name), tmp_path / name) for name in names]
    (tmp_path / "large").mkdir()
    (tmp_path / "large" / "file").write_bytes(os.urandom(MIB))
    (tmp_path / "many").mkdir()
    for number in range(19):
        (tmp_path / "many" / str(number)).touch()

    by_size = await find_largest(candidates, DiskShortage(False, 2 * MIB, True, True))
    assert by_size is not None
    assert (by_size.name, by_size.size) == ("large", pytest.approx(MIB, rel=0.1))
    by_files = await find_largest(candidates, DiskShortage(True, 100, True, True))
    assert by_files == DiskConsumer(kind=VOLUME, name="many", files=20)
    assert await find_largest(candidates, DiskShortage(False, GIB, True, True)) is None
