"""Names the files of the volume pool. A node has a pool if one of the first two exists.

volume-pool.img     the pool file
volume-pool.uuid    the UUID of the pool's file system on a spare disk
volume-pool.*.new   either of these, until the pool holds all volumes
volumes.new/        where the new pool is mounted while the volumes are copied
volumes.migrated/   the original volumes; renaming them to this commits the new pool
volumes/.ballast/   files that occupy the parts of a pool file that have no disk space (resizing.py)
"""

from __future__ import annotations

import errno
from pathlib import Path

from common.errors import Unavailable

BALLAST_DIR = ".ballast"
RECOVERED_FILES_DIR = "lost+found"  # of xfs_repair


class VolumePoolLayout:
    def __init__(self, root: Path) -> None:
        self.root = root
        self.mount_point = root / "volumes"
        self.image = root / "volume-pool.img"
        self.uuid_file = root / "volume-pool.uuid"
        self.new_image = root / "volume-pool.img.new"
        self.new_uuid_file = root / "volume-pool.uuid.new"
        self.new_mount_point = root / "volumes.new"
        self.migrated_volumes = root / "volumes.migrated"
        self.ballast_dir = self.mount_point / BALLAST_DIR

    def has_failed(self) -> bool:
        """Return whether XFS has shut the mounted pool down, after an I/O error or because it found corruption."""
        try:
            self.mount_point.stat()
        except OSError as error:
            return error.errno == errno.EIO
        return False

    def require_working(self) -> None:
        if self.has_failed():
            raise Unavailable("XFS has shut the volume pool down: see `dmesg` for the cause, and reboot this server")

    def has_pool(self) -> bool:
        if self.image.exists() or self.uuid_file.exists():
            return True
        return self.migrated_volumes.exists() and (self.new_image.exists() or self.new_uuid_file.exists())


def find_enclosing_pool_file(path: Path) -> VolumePoolLayout | None:
    """Return the layout of the pool file that holds `path`, if any."""
    for directory in (path, *path.parents):
        if directory.name == "volumes" and (layout := VolumePoolLayout(directory.parent)).image.exists():
            return layout
    return None
