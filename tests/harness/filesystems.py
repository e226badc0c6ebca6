"""Provides small real file systems and disks on loop devices. A test is skipped if the machine does not support them."""

import errno
import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.harness.needs import require
from worker.volumes.pool import devices

MIB = 1 << 20


def require_filesystem(kind: str) -> None:
    require("privileges")
    if not Path("/dev/loop-control").exists():
        pytest.skip("needs loop devices")
    if not _is_supported_by_kernel(kind):
        pytest.skip(f"the kernel has no {kind}")
    if shutil.which(f"mkfs.{kind}") is None:
        pytest.skip(f"mkfs.{kind} is not installed")


def _is_supported_by_kernel(kind: str) -> bool:
    """Return whether the file system is loaded, or is a module that the first mount will load."""
    if kind in Path("/proc/filesystems").read_text().split():
        return True
    if shutil.which("modprobe") is None:
        return False
    return subprocess.run(["modprobe", "--dry-run", "--quiet", f"fs-{kind}"], check=False).returncode == 0


@contextmanager
def mounted_filesystem(directory: Path, kind: str, size: int = 320 * MIB) -> Iterator[Path]:
    """Yield the mount point of a new "ext4", "btrfs" or "xfs" file system in `directory`. XFS is set up like a pool file."""
    require_filesystem(kind)
    image = directory / f"{kind}.img"
    mount_point = directory / kind
    mount_point.mkdir()
    if kind == "xfs":
        devices.format_image(image, size)
        devices.mount_image(image, mount_point)
        devices.configure_loop_device(mount_point)
    elif kind == "btrfs":
        image.touch()
        os.truncate(image, size)
        devices.run_tool("mkfs.btrfs", "-q", image)
        devices.run_tool("mount", "-o", "loop", image, mount_point)
    else:
        devices.run_tool("mkfs.ext4", "-q", "-m", "0", "-b", "4096", image, f"{size >> 10}k")
        devices.run_tool("mount", "-o", "loop", image, mount_point)
    try:
        yield mount_point
    finally:
        try:
            if kind == "xfs":
                devices.unmount_pool(mount_point)
        finally:
            # The mount namespace of a concurrent test can inherit a pool on this file system, and keep it busy.
            if mount_point.is_mount():
                subprocess.run(["umount", "--lazy", mount_point], check=True)
            image.unlink()


@contextmanager
def blank_disk(image: Path, size: int) -> Iterator[Path]:
    """Yield a block device that is backed by the new file `image`."""
    image.touch(exist_ok=False)
    os.truncate(image, size)
    disk = Path(devices.run_tool("losetup", "--find", "--show", image))
    try:
        yield disk
    finally:
        devices.run_tool("losetup", "--detach", disk)
        image.unlink()


def fill_filesystem(file: Path) -> None:
    """Extend `file` until not one more block fits."""
    with file.open("ab") as filler:
        chunk = 1 << 30
        while chunk >= 1024:
            try:
                os.posix_fallocate(filler.fileno(), file.stat().st_size, chunk)
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise
                chunk //= 2
