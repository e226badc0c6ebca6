"""Inspects, formats and mounts the block device of a volume pool. All functions block, and raise ShoalError or OSError."""

from __future__ import annotations

import errno
import os
import subprocess
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

from common.errors import Conflict, InvalidArgument, ShoalError

_BLKID_NOT_FOUND = 2
_BLANK_PREFIX_MIB = 16  # a disk that is in use without a known signature has data here


def run_tool(*command: str | Path, ok_codes: Collection[int] = (0,)) -> str:
    """Run a program that dies with this process, and return its output."""
    result = subprocess.run(
        ["setpriv", "--pdeathsig", "KILL", *command],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        errors="replace",
        check=False,
    )
    if result.returncode not in ok_codes:
        reason = result.stderr.strip().partition("\n")[0] or f"exit code {result.returncode}"
        raise ShoalError(f"{command[0]} failed: {reason}")
    return result.stdout.strip()


def allocate_range(image: Path, offset: int, length: int) -> None:
    """Durably reserve disk space for a part of a file, without changing its data."""
    fd = os.open(image, os.O_RDWR | os.O_CLOEXEC)
    try:
        os.posix_fallocate(fd, offset, length)
        os.fsync(fd)
    finally:
        os.close(fd)


def format_image(image: Path, size: int) -> None:
    """Create a sparse file with an XFS file system."""
    image.touch(mode=0o600, exist_ok=False)
    os.truncate(image, size)
    # With larger sectors, direct I/O that works on the host's disk could fail in the pool.
    run_tool("mkfs.xfs", "-q", "-K", "-m", "reflink=1,rmapbt=0", "-s", "size=512", image)


def format_disk(disk: Path, uuid: str) -> None:
    run_tool("mkfs.xfs", "-q", "-f", "-m", f"reflink=1,rmapbt=0,uuid={uuid}", "-L", "shoal-pool", disk)


def mount_image(image: Path, mount_point: Path) -> None:
    """Mount a file. mount(8) reuses the file's loop device if it has one, and the last unmount detaches it."""
    try:
        run_tool("mount", "-t", "xfs", "-o", "loop,nodiscard,prjquota", image, mount_point)
    except ShoalError:  # the kernel may lack XFS quotas
        run_tool("mount", "-t", "xfs", "-o", "loop,nodiscard", image, mount_point)


def mount_disk(disk: Path, mount_point: Path) -> None:
    run_tool("mount", "-t", "xfs", disk, mount_point)


def configure_loop_device(mount_point: Path) -> None:
    """Avoid caching the data twice, and keep fstrim from punching holes, whose space the root file system could give away."""
    with suppress(ShoalError):  # the disk has larger sectors, or the file system lacks direct I/O
        run_tool("losetup", "--direct-io=on", find_mounted_device(mount_point))
    (_sysfs_dir(mount_point) / "queue/discard_max_bytes").write_text("0")


def unmount_pool(mount_point: Path) -> None:
    """Unmount a pool, and allow discards again, because that setting would pass to the next user of a loop device."""
    device_dir = _sysfs_dir(mount_point)
    is_loop_device = (device_dir / "loop").exists()
    with find_mounted_device(mount_point).open("rb"):  # delays the detachment
        run_tool("umount", mount_point)
        if is_loop_device:
            with suppress(OSError):
                limit = (device_dir / "queue/discard_max_hw_bytes").read_text()
                (device_dir / "queue/discard_max_bytes").write_text(limit)


def find_mounted_device(mount_point: Path) -> Path:
    return Path("/dev", _sysfs_dir(mount_point).name)


def _sysfs_dir(mount_point: Path) -> Path:
    device = mount_point.stat().st_dev
    return Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}").resolve()


def find_loop_devices(image: Path) -> list[Path]:
    names = run_tool("losetup", "--noheadings", "--output", "NAME", "--associated", image)
    return [Path(name) for name in names.split()]


def find_disks(uuid: str) -> list[Path]:
    """Return the devices whose file system has this UUID."""
    options = ("--cache-file", "/dev/null", "--output", "device", "--match-token", f"UUID={uuid}")
    return [Path(name) for name in run_tool("blkid", *options, ok_codes=(0, _BLKID_NOT_FOUND)).split()]


def read_disk_uuid(disk: Path) -> str:
    options = ("--probe", "--output", "value", "--match-tag", "UUID")
    return run_tool("blkid", *options, disk, ok_codes=(0, _BLKID_NOT_FOUND))


def measure_disk_size(disk: Path) -> int:
    if not disk.is_block_device():
        raise InvalidArgument(f"{disk} is not a block device: `lsblk --paths` lists the disks")
    with disk.open("rb") as file:
        return file.seek(0, os.SEEK_END)


def require_blank_disk(disk: Path) -> None:
    """Raise Conflict if the disk is in use, has any signature or does not start with zeros."""
    try:
        fd = os.open(disk, os.O_RDONLY | os.O_EXCL | os.O_CLOEXEC)
    except OSError as error:
        if error.errno == errno.EBUSY:
            raise Conflict(f"{disk} is in use and will not be formatted: choose a spare disk") from None
        raise
    with os.fdopen(fd, "rb") as file:
        has_data = bool(file.read(_BLANK_PREFIX_MIB << 20).strip(b"\0"))

    signatures = run_tool("wipefs", "--no-act", "--noheadings", "--output", "TYPE", disk).split()
    if signatures or has_data:
        content = ", ".join(dict.fromkeys(signatures)) or "unknown format"
        raise Conflict(
            f"{disk} contains data ({content}) and will not be formatted: choose another disk, or erase this one with "
            f"`wipefs --all {disk} && blkdiscard --zeroout --length {_BLANK_PREFIX_MIB}MiB {disk}`"
        )
