"""Runs inside a virtual machine. Changes a volume pool step by step, and prints what `df` shows in a volume after each step."""

import json
import os
import shutil
import sys
import time
from pathlib import Path

from worker.storage.replication.manifest import FileManifestEntry
from worker.storage.replication.shadows import ShadowStore
from worker.volumes.pool import creation, devices
from worker.volumes.pool.layout import VolumePoolLayout
from worker.volumes.pool.mounting import mount_volume_pool
from worker.volumes.pool.projects import report_pool_usage_in
from worker.volumes.pool.quota import update_quota
from worker.volumes.pool.resizing import resize_pool_file

POOL = VolumePoolLayout(Path("/var/lib/pool"))
DATA = POOL.mount_point / "db/_data/base"
TABLE_SIZE = 32 << 20
GRACE_PERIOD = 1  # seconds; seven days by default


def observe(directory: Path = DATA) -> dict[str, int]:
    os.sync()
    update_quota(POOL)
    shown = shutil.disk_usage(directory)
    return {"used": shown.used, "free": shown.free, "pool_free": shutil.disk_usage(POOL.mount_point).free}


def create_pool_without_quota() -> None:
    """Leave the pool as version 0.2.0 does."""
    POOL.root.mkdir()
    creation.prepare_volume_pool(POOL, None)
    POOL.new_image.rename(POOL.image)
    POOL.mount_point.mkdir()
    devices.run_tool("mount", "-o", "loop", POOL.image, POOL.mount_point)
    DATA.mkdir(parents=True)
    (DATA / "table").write_bytes(b"x" * TABLE_SIZE)
    devices.unmount_pool(POOL.mount_point)


def allocate(file: Path, size: int) -> None:
    file.touch()
    devices.allocate_range(file, 0, size)


def exceed_outdated_limit(free: int) -> None:
    """Write more than `free` bytes, and write again after the grace period, when XFS would enforce a soft limit."""
    devices.run_tool("xfs_quota", "-x", "-c", f"timer -p -b {GRACE_PERIOD}", POOL.mount_point)
    file = DATA / "beyond the limit"
    allocate(file, free + TABLE_SIZE)
    time.sleep(3 * GRACE_PERIOD)
    devices.allocate_range(file, free + TABLE_SIZE, TABLE_SIZE)
    os.truncate(file, 0)


def main() -> dict[str, object]:
    create_pool_without_quota()
    mount_volume_pool(POOL)
    steps = {"upgraded": observe()}

    shadows = ShadowStore(POOL.mount_point / "db/shadows/1", reshares=True)
    with (DATA / "table").open("rb") as table:
        assert shadows.update(table.fileno(), FileManifestEntry(b"table", 0o100644, size=TABLE_SIZE))
    steps["shadowed"] = observe()

    new_volume = POOL.mount_point / "new/_data"
    new_volume.mkdir(parents=True)
    report_pool_usage_in(new_volume)
    (DATA / "table").rename(new_volume / "table")
    steps["new volume"] = observe(new_volume)

    filler = POOL.root / "filler"
    allocate(filler, shutil.disk_usage(POOL.root).free * 9 // 10)
    resize_pool_file(POOL)
    steps["shrunk"] = observe()

    filler.unlink()
    os.sync()
    resize_pool_file(POOL)
    exceed_outdated_limit(steps["shrunk"]["free"])
    steps["grown"] = observe()
    return {"data": TABLE_SIZE, "steps": steps}


if __name__ == "__main__":
    json.dump(main(), sys.stdout)
