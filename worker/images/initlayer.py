"""Creates the init layer, which provides the mount points that a container needs and its image may lack.

It is the lowest layer, so it never hides the image's files, and its contents appear in neither `docker diff` nor a commit.
"""

from __future__ import annotations

import errno
import os
import stat
from pathlib import Path

from common.errors import ShoalError
from worker.images.layout import ImageStorageLayout
from worker.images.overlay import LayerMounter
from worker.images.overlay_format import OPAQUE_XATTR
from worker.images.rootfs import INIT_LINK

_INIT_DIRECTORIES = ("dev", "dev/pts", "dev/shm", "etc", "proc", "sys")
_INIT_FILES = (".dockerenv", "dev/console", "etc/hostname", "etc/hosts", "etc/resolv.conf")


def make_init_layer(layout: ImageStorageLayout) -> None:
    """Create the init layer. This runs at every start, so a partially created layer is repaired."""
    root = layout.layers / INIT_LINK
    for name in ("", *_INIT_DIRECTORIES):
        (root / name).mkdir(mode=0o755, exist_ok=True)
    for name in _INIT_FILES:
        (root / name).touch(mode=0o755)
    mtab = root / "etc" / "mtab"
    if not mtab.is_symlink():
        mtab.symlink_to("/proc/mounts")
    link = layout.links / INIT_LINK
    if not link.is_symlink():
        link.symlink_to(f"../{INIT_LINK}")


async def check_overlay_support(layout: ImageStorageLayout) -> None:
    """Verify that the file system supports layers and overlay mounts. Raises ShoalError describing what is missing."""
    mounter = LayerMounter(layout.links)
    try:
        probe = layout.create_temp_layer_dir()
        _probe_whiteout_support(probe)
        for name in ("upper", "work", "merged"):
            (probe / name).mkdir()
        await mounter.mount(probe, [INIT_LINK])
        await mounter.unmount(probe)
    except OSError as error:
        raise ShoalError(_storage_error_message(layout.root, error)) from None
    finally:
        mounter.close()


def _probe_whiteout_support(directory: Path) -> None:
    os.setxattr(directory, OPAQUE_XATTR, b"y")
    os.removexattr(directory, OPAQUE_XATTR)
    os.mknod(directory / "whiteout", stat.S_IFCHR, os.makedev(0, 0))


def _storage_error_message(root: Path, error: OSError) -> str:
    if error.errno in (errno.ENOSPC, errno.EDQUOT):
        return f"no space left on the file system of {root}: free some space and start the daemon again"
    if error.errno in (errno.EACCES, errno.EPERM):
        return (
            f"cannot mount layers or set their attributes under {root} ({error}): the daemon requires full root "
            "capabilities and a --root on ext4, xfs, btrfs or tmpfs, not overlayfs"
        )
    return (
        f"the file system of {root} does not support container layers ({error}): overlayfs requires trusted xattrs "
        "and cannot be nested; set --root to a directory on ext4, xfs, btrfs or tmpfs"
    )
