"""Creates the volume pool and moves the existing volumes into it.

The originals stay untouched until the pool holds a durable copy. One rename then commits the pool. After a crash before that rename, the
node continues without a pool. After a later one, `mount_volume_pool` finishes the switch.

In all functions, `disk` is a spare disk, or None for a pool file.
"""

from __future__ import annotations

import os
import shutil
import uuid
from contextlib import suppress
from pathlib import Path

from common.errors import Conflict, NoSpace
from common.fs.durable import fsync_directory, write_file_atomically
from common.text.sizes import format_size
from worker.images.overlay import mounts_below, read_mount_table
from worker.runtime.syscalls import open_directory, syncfs
from worker.volumes.base import REPLICATION_CACHE_DIRS
from worker.volumes.pool import devices
from worker.volumes.pool.layout import BALLAST_DIR, VolumePoolLayout
from worker.volumes.pool.resizing import add_ballast, allocate_outside_ballast
from worker.volumes.pool.space import VolumePoolSpace, free_bytes

MIN_POOL_SIZE = 320 << 20  # bytes; mkfs.xfs rejects less than 300 MiB
_METADATA_SHARE = 0.01  # of its size, which XFS reserves
_COPY_OVERHEAD = 1.15  # for XFS's inodes and reserves


def plan_pool_size(layout: VolumePoolLayout, disk: Path | None) -> int:
    """Return the size in bytes that a new pool would have, without changing anything. Raises ShoalError if it cannot be created."""
    if layout.mount_point.is_mount() or layout.mount_point.is_symlink():
        raise Conflict(
            f"{layout.mount_point} is a mount point or a link, which a volume pool cannot replace: use XFS for its disk instead"
        )
    if layout.migrated_volumes.exists():
        raise Conflict(f"{layout.migrated_volumes} is in the way of the volume pool: move it elsewhere")
    _require_unused_volumes(layout)

    needed = int(_measure_volumes(layout) * _COPY_OVERHEAD) + MIN_POOL_SIZE
    if disk is None:
        space = _measure_host(layout)
        needed += int(space.image_size * _METADATA_SHARE)
        available = space.host_spare
        size = max(needed, min(space.headroom, available))
    else:
        available = size = devices.measure_disk_size(disk)
        if not _is_unfinished_pool(layout, disk):
            devices.require_blank_disk(disk)

    if available < needed:
        raise NoSpace(
            f"the volume pool needs {format_size(needed)}, but {disk or layout.root} has only {format_size(available)} to spare: "
            "use a larger disk, or move the volumes to other nodes first"
        )
    return size >> 20 << 20


def prepare_volume_pool(layout: VolumePoolLayout, disk: Path | None) -> None:
    """Create the pool with a copy of the volumes. The caller must hold the lock on the root directory until after the commit."""
    discard_unfinished_pool(layout)
    size = plan_pool_size(layout, disk)
    try:
        layout.new_mount_point.mkdir(mode=0o700)
        if disk is None:
            _create_pool_file(layout, size)
        else:
            _create_pool_disk(layout, disk)
        _copy_volumes(layout)
        _remove_new_mount_point(layout)
    except BaseException:
        discard_unfinished_pool(layout)
        raise


def commit_volume_pool(layout: VolumePoolLayout) -> None:
    fsync_directory(layout.root)
    if layout.mount_point.exists():
        layout.mount_point.rename(layout.migrated_volumes)
    else:
        layout.migrated_volumes.mkdir()
    fsync_directory(layout.root)


def discard_unfinished_pool(layout: VolumePoolLayout) -> None:
    """Free the space of a pool that was never committed. A disk's UUID is kept, so that the next attempt may format it again."""
    if not layout.has_pool():
        _remove_new_mount_point(layout)
        layout.new_image.unlink(missing_ok=True)


def _create_pool_file(layout: VolumePoolLayout, size: int) -> None:
    layout.new_uuid_file.unlink(missing_ok=True)
    space = _measure_host(layout)
    devices.format_image(layout.new_image, space.image_size)
    devices.mount_image(layout.new_image, layout.new_mount_point)
    devices.configure_loop_device(layout.new_mount_point)

    ballast_dir = layout.new_mount_point / BALLAST_DIR
    add_ballast(layout.new_image, ballast_dir, (space.image_size - size) // space.step, space.step)
    allocate_outside_ballast(layout.new_image, ballast_dir)


def _create_pool_disk(layout: VolumePoolLayout, disk: Path) -> None:
    if not _is_unfinished_pool(layout, disk):
        write_file_atomically(layout.new_uuid_file, str(uuid.uuid4()).encode())
    devices.format_disk(disk, layout.new_uuid_file.read_text())
    devices.mount_disk(disk, layout.new_mount_point)


def _copy_volumes(layout: VolumePoolLayout) -> None:
    for name in REPLICATION_CACHE_DIRS:
        for cache in layout.mount_point.glob(f"[!.]*/{name}"):
            shutil.rmtree(cache)

    with open_directory(layout.new_mount_point) as pool_fd:
        if layout.mount_point.exists():
            # --archive alone ignores failures to copy extended attributes.
            devices.run_tool("cp", "--archive", "--preserve=xattr", f"{layout.mount_point}/.", layout.new_mount_point)
        layout.new_mount_point.chmod(0o711)
        syncfs(pool_fd)


def _remove_new_mount_point(layout: VolumePoolLayout) -> None:
    if layout.new_mount_point.is_mount():
        devices.unmount_pool(layout.new_mount_point)
    with suppress(FileNotFoundError):
        layout.new_mount_point.rmdir()


def _is_unfinished_pool(layout: VolumePoolLayout, disk: Path) -> bool:
    return layout.new_uuid_file.exists() and devices.read_disk_uuid(disk) == layout.new_uuid_file.read_text()


def _measure_volumes(layout: VolumePoolLayout) -> int:
    if not layout.mount_point.exists():
        return 0
    # The exit code is 1 if the daemon deletes a file during the scan.
    output = devices.run_tool("du", "--summarize", "--block-size=1", layout.mount_point, ok_codes=(0, 1))
    return int(output.split()[0])


def _measure_host(layout: VolumePoolLayout) -> VolumePoolSpace:
    host = os.statvfs(next(path for path in (layout.root, *layout.root.parents) if path.exists()))
    unfinished = layout.new_image.stat().st_blocks * 512 if layout.new_image.exists() else 0
    return VolumePoolSpace(host.f_blocks * host.f_frsize, free_bytes(host) + unfinished)


def _require_unused_volumes(layout: VolumePoolLayout) -> None:
    """Raise Conflict if a volume is mounted anywhere. Its container would keep writing to the original."""
    if not layout.mount_point.exists():
        return
    names = {point.parent.name for point in mounts_below(layout.mount_point)}
    names |= _find_bind_mounted_children(layout.mount_point.resolve())
    if names:
        raise Conflict(
            f"volumes cannot move into the pool while containers use them ({', '.join(sorted(names))}): drain this node with "
            "`shoal node update --availability drain NODE`, stop any other containers, and run the setup again"
        )


def _find_bind_mounted_children(directory: Path) -> set[str]:
    """Return the names of the directory's entries that are mounted, wholly or in part, in any process's mount namespace."""
    parents = [mount for mount in read_mount_table() if directory.is_relative_to(mount.point)]
    parent = max(reversed(parents), key=lambda mount: len(mount.point))
    source = parent.root / directory.relative_to(parent.point)

    names: set[str] = set()
    seen_namespaces = set()
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # the process has exited
            namespace = (process / "ns/mnt").readlink()
            if namespace in seen_namespaces:
                continue
            for mount in read_mount_table(process.name):
                if mount.device == parent.device and Path(mount.root).is_relative_to(source):
                    names.update(Path(mount.root).relative_to(source).parts[:1] or [str(directory)])
            seen_namespaces.add(namespace)
    return names
