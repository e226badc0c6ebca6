"""Decides whether `shoald setup` creates a volume pool (worker/volumes/pool), and creates it."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import NamedTuple

from common.errors import Conflict, InvalidArgument
from common.host.requirements import HostRequirement
from common.text.sizes import format_size
from common.volume_pool import AUTO, is_disk, suits_pool_file
from shoal import data_format
from shoal.directory_lock import ROOT_MODE, lock_directory
from worker.host.host import filesystem_type
from worker.volumes.pool import creation, devices
from worker.volumes.pool.layout import VolumePoolLayout
from worker.volumes.pool.mounting import mount_volume_pool

XFS_TOOLS = HostRequirement("mkfs.xfs", "the volume pool", "xfsprogs", "xfsprogs")


class VolumePoolPlan(NamedTuple):
    """Describes the pool to create. `disk` is None for a pool file, and `size` is in bytes."""

    layout: VolumePoolLayout
    disk: Path | None
    size: int

    def describe(self) -> str:
        size = format_size(self.size, 3)
        if self.disk:
            text = f"format {self.disk} ({size}) as the XFS volume pool"
        else:
            text = f"create the XFS volume pool {self.layout.image} ({size}, resized automatically)"
        if self.layout.mount_point.exists():
            text += ", and move the volumes into it while shoald is stopped"
        return text

    def create(self) -> None:
        """Create and mount the pool. Raises ShoalError or OSError, also if the daemon is running."""
        with lock_directory("root", self.layout.root, ROOT_MODE):
            data_format.check_data_format(self.layout.root)
            if not self.layout.has_pool():
                creation.prepare_volume_pool(self.layout, self.disk)
                data_format.lock_out_releases_without_pool(self.layout.root)
                creation.commit_volume_pool(self.layout)
            mount_volume_pool(self.layout)


def plan_volume_pool(root: Path, choice: str) -> VolumePoolPlan | None:
    """Return the pool that auto, file or a disk calls for, or None if there is nothing to create. Raises ShoalError."""
    layout = VolumePoolLayout(root)
    disk = Path(choice) if is_disk(choice) else None
    if choice == AUTO and not _gets_default_pool(layout):
        return None
    if layout.has_pool():
        _require_same_pool(layout, disk)
        return None

    filesystem = filesystem_type(root.resolve())
    if disk is None and filesystem != "ext4":
        raise InvalidArgument(
            f"a pool file needs ext4, but {root} is on {filesystem}: pass a spare disk to --volume-pool. XFS and btrfs need no pool"
        )
    return VolumePoolPlan(layout, disk, creation.plan_pool_size(layout, disk))


def _gets_default_pool(layout: VolumePoolLayout) -> bool:
    if layout.has_pool() or layout.mount_point.exists():
        return False
    directory = next(path for path in (layout.root, *layout.root.parents) if path.exists())
    return suits_pool_file(filesystem_type(directory.resolve()), shutil.disk_usage(directory).free)


def _require_same_pool(layout: VolumePoolLayout, disk: Path | None) -> None:
    uuids = [file.read_text().strip() for file in (layout.uuid_file, layout.new_uuid_file) if file.exists()]
    is_same = devices.read_disk_uuid(disk) in uuids if disk else not uuids
    if not is_same:
        raise Conflict(
            f"{layout.mount_point} is already in another volume pool, which the setup does not replace: omit --volume-pool"
        )
