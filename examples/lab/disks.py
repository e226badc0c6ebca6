"""Hosts' disks: in memory, or as file systems in files on a real disk. The rack mounts them, so they go with it."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Protocol

CommandRunner = Callable[..., str]  # a command where the disks are mounted
_BALLAST = "ballast"  # the file that makes a disk smaller
_BALLAST_OVERHEAD = 1 << 18  # bytes that ext4 may need to note where that file is


class DiskBackend(Protocol):
    """`place`: where a disk is mounted. Sizes in bytes."""

    def mount(self, place: Path, size: int) -> None: ...
    def resize(self, place: Path, size: int) -> None:
        """Not below what lies there. Raises LabError."""

    def usage(self, place: Path) -> tuple[int, int]:
        """(used, free), by a path to it from here."""

    def discard(self) -> None:
        """Take away what is left when nothing is mounted any more. Idempotent."""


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
    """`folder`: on a real disk, and of this lab alone. The files are ext4, and take as much as is written."""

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
    """What ext4 keeps for itself counts as used."""
    found = os.statvfs(place)
    return (found.f_blocks - found.f_bavail) * found.f_frsize, found.f_bavail * found.f_frsize
