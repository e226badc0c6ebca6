"""Mounts the volume pool. It stays mounted when the daemon exits, because containers keep running."""

from __future__ import annotations

import time
from pathlib import Path

import structlog

from common.errors import ShoalError, Unavailable
from common.fs.durable import fsync_directory
from worker.volumes.pool import devices
from worker.volumes.pool.layout import VolumePoolLayout
from worker.volumes.pool.quota import assign_projects
from worker.volumes.pool.space import measure_pool_space

DISK_WAIT_TIMEOUT = 30.0  # seconds; long enough that systemd's start limit never stops the retries
_DISK_POLL_INTERVAL = 1.0  # seconds

log = structlog.get_logger()


def mount_volume_pool(layout: VolumePoolLayout) -> None:
    """Mount the pool if the node has one, and finish an interrupted setup. The caller must hold the lock on the root directory.

    Raises Unavailable. The daemon must not start then, because services would get empty volumes.
    """
    if not layout.has_pool():
        return
    try:
        _adopt_committed_pool(layout)
        if layout.has_failed():
            log.warning("the volume pool has failed, mounting it again")
            devices.run_tool("umount", "--lazy", layout.mount_point)
        layout.mount_point.mkdir(mode=0o711, exist_ok=True)
        if layout.image.exists():
            _mount_pool_file(layout)
        else:
            _mount_pool_disk(layout)
    except (ShoalError, OSError) as error:
        raise Unavailable(
            f"cannot mount the volume pool at {layout.mount_point} ({error}): shoald does not start without its volumes. "
            + _describe_remedy(layout)
        ) from None

    if layout.migrated_volumes.exists():
        try:
            devices.run_tool("rm", "-rf", "--one-file-system", layout.migrated_volumes)
        except ShoalError as error:
            log.warning("failed to delete the originals of the volumes in the pool", error=error.message)


def _describe_remedy(layout: VolumePoolLayout) -> str:
    if layout.has_failed():
        return "XFS has shut the pool down (see `dmesg`), and containers still use it: reboot this server"
    if layout.image.exists():
        return f"See `dmesg`. If the kernel supports XFS, the pool is damaged: run `xfs_repair -f {layout.image}`"
    return "Check that the disk is attached and that the kernel supports XFS. If `dmesg` reports damage, run `xfs_repair` on the disk"


def _adopt_committed_pool(layout: VolumePoolLayout) -> None:
    if not layout.migrated_volumes.exists():
        return
    for new, final in ((layout.new_image, layout.image), (layout.new_uuid_file, layout.uuid_file)):
        if new.exists():
            new.rename(final)
    fsync_directory(layout.root)


def _mount_pool_file(layout: VolumePoolLayout) -> None:
    if not layout.mount_point.is_mount():
        devices.mount_image(layout.image, layout.mount_point)
        _extend_to_enlarged_disk(layout)
        assign_projects(layout)
    _require_mounted_from(layout.mount_point, devices.find_loop_devices(layout.image))
    try:
        devices.configure_loop_device(layout.mount_point)
    except OSError as error:
        log.warning("failed to disable discards for the volume pool: do not run fstrim on it", error=str(error))


def _extend_to_enlarged_disk(layout: VolumePoolLayout) -> None:
    """Extend the file system while nothing uses it, and remount it, so that its log never has to be replayed across the growth."""
    space = measure_pool_space(layout)
    length = layout.image.stat().st_size
    extension = min(space.image_size - length, space.host_spare) >> 20 << 20
    if extension < space.step:
        return
    try:
        devices.allocate_range(layout.image, length, extension)
        devices.run_tool("losetup", "--set-capacity", devices.find_mounted_device(layout.mount_point))
        devices.run_tool("xfs_growfs", "-d", layout.mount_point)
    except (ShoalError, OSError) as error:
        log.warning("failed to extend the volume pool to its enlarged disk", error=str(error))
    devices.unmount_pool(layout.mount_point)
    devices.mount_image(layout.image, layout.mount_point)


def _mount_pool_disk(layout: VolumePoolLayout) -> None:
    disks = _wait_for_disks(layout.uuid_file.read_text().strip())
    if not layout.mount_point.is_mount():
        if len(disks) > 1:
            raise Unavailable(f"{' and '.join(map(str, disks))} have the same UUID: detach the copy")
        devices.mount_disk(disks[0], layout.mount_point)
    _require_mounted_from(layout.mount_point, disks)


def _wait_for_disks(uuid: str) -> list[Path]:
    deadline = time.monotonic() + DISK_WAIT_TIMEOUT
    while not (disks := devices.find_disks(uuid)):
        if time.monotonic() >= deadline:
            raise Unavailable(f"no disk has the UUID {uuid}")
        log.info("waiting for the disk of the volume pool", uuid=uuid)
        time.sleep(_DISK_POLL_INTERVAL)
    return disks


def _require_mounted_from(mount_point: Path, candidates: list[Path]) -> None:
    if mount_point.stat().st_dev not in {device.stat().st_rdev for device in candidates}:
        raise Unavailable("another file system is mounted there")
