"""Provides hosts' disks, in memory or as image files on a real disk. They are mounted in the rack and unmounted with it."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Protocol

CommandRunner = Callable[..., str]  # runs a command in the disks' mount namespace
_BALLAST = "ballast"  # a file that takes up space to shrink a disk
_BALLAST_OVERHEAD = 1 << 18  # bytes that ext4 may need for that file's metadata


class DiskBackend(Protocol):
    """A disk backend. `place` is a disk's mount point, and sizes are in bytes."""

    def mount(self, place: Path, size: int) -> None: ...
    def resize(self, place: Path, size: int) -> None:
        """Resize a disk, but not below its used space. Raises LabError."""

    def usage(self, place: Path) -> tuple[int, int]:
        """Return (used, free) bytes. `place` must be reachable from this process."""

    def discard(self) -> None:
        """Remove what remains after everything is unmounted. Idempotent."""


class TmpfsDisks:
    def __init__(self, run: CommandRunner) -> None:
        self._run = run

    def mount(self, place: Path, size: int) -> None:
        self._run("mount", "-t", "tmpfs", "-o", f"size={size},mode=755", "disk", str(place))

    def resize(self, place: Path, size: int) -> None:
        self._run("mount", "-o", f"remount,size={size}", str(place))

    def usage(self, place: Path) -> tuple[int, int]:
        return _disk_usage(place)

    def discard(self) -> None:
        pass


class ImageFileDisks:
    """Stores disks as sparse ext4 image files in `folder`, a directory on a real disk that belongs to this lab only."""

    def __init__(self, run: CommandRunner, folder: Path) -> None:
        self._run = run
        self._folder = folder

    def mount(self, place: Path, size: int) -> None:
        self._folder.mkdir(parents=True, exist_ok=True)
        image = self._folder / place.name
        self._run("truncate", "--size", str(size), str(image))
        self._run("mkfs.ext4", "-q", "-F", "-m", "0", str(image))
        self._run("mount", "-o", "loop", str(image), str(place))

    def resize(self, place: Path, size: int) -> None:
        ballast = str(place / _BALLAST)
        self._run("rm", "-f", ballast)
        whole = int(self._run("stat", "-f", "-c", "%b", str(place))) * int(
            self._run("stat", "-f", "-c", "%S", str(place))
        )
        if size + _BALLAST_OVERHEAD < whole:
            self._run("fallocate", "-l", str(whole - size - _BALLAST_OVERHEAD), ballast)

    def usage(self, place: Path) -> tuple[int, int]:
        used, free = _disk_usage(place)
        ballast = place / _BALLAST
        return used - (ballast.stat().st_blocks * 512 if ballast.exists() else 0), free

    def discard(self) -> None:
        shutil.rmtree(self._folder, ignore_errors=True)


def _disk_usage(place: Path) -> tuple[int, int]:
    """Return (used, free) bytes, counting ext4's reserved space as used."""
    found = os.statvfs(place)
    return (found.f_blocks - found.f_bavail) * found.f_frsize, found.f_bavail * found.f_frsize
