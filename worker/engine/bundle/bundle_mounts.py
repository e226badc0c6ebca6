"""Manages the host mounts in a bundle directory: the shareable /dev/shm, and volume subpaths during container creation."""

from __future__ import annotations

import os
import stat
from contextlib import suppress
from pathlib import Path

from worker.runtime.selinux import selinux_mount_option
from worker.runtime.syscalls import (
    MNT_DETACH,
    MS_BIND,
    MS_NODEV,
    MS_NOEXEC,
    MS_NOSUID,
    MS_REC,
    UMOUNT_NOFOLLOW,
    mount,
    move_mount,
    unmount,
)

_SHM_DIR, _SUBPATHS_DIR = "shm", "subpaths"


def shared_memory_path(bundle: Path) -> Path:
    """Return the host path of the /dev/shm that a container shares with others (`--ipc shareable`)."""
    return bundle / _SHM_DIR


def mount_shared_memory(bundle: Path, size: int, label: str) -> Path:
    path = shared_memory_path(bundle)
    path.mkdir(parents=True, exist_ok=True)
    mount(
        "shm",
        str(path),
        "tmpfs",
        MS_NOSUID | MS_NODEV | MS_NOEXEC,
        f"mode=1777,size={size}{selinux_mount_option(label)}",
    )
    return path


def bind_mount_fd(bundle: Path, name: int | str, fd: int) -> Path:
    """Bind-mount the open file or directory `fd` in the bundle, because a runtime in another namespace needs a path."""
    path = bundle / _SUBPATHS_DIR / str(name)
    path.parent.mkdir(parents=True, exist_ok=True)
    if stat.S_ISDIR(os.fstat(fd).st_mode):
        path.mkdir(exist_ok=True)
    else:
        path.touch()
    mount(f"/proc/self/fd/{fd}", str(path), flags=MS_BIND | MS_REC)
    return path


def attach_mount_to_bundle(bundle: Path, name: str, fd: int) -> Path:
    """Attach the detached mount `fd` next to the subpaths, close its descriptor and return its path."""
    path = bundle / _SUBPATHS_DIR / name
    path.parent.mkdir(parents=True, exist_ok=True)
    if stat.S_ISDIR(os.fstat(fd).st_mode):
        path.mkdir(exist_ok=True)
    else:
        path.touch()
    move_mount(fd, str(path))
    return path


def unmount_subpaths(bundle: Path) -> None:
    """Unmount the subpaths on the host. A created container keeps its own mounts of them. Idempotent."""
    with suppress(FileNotFoundError):
        for path in (bundle / _SUBPATHS_DIR).iterdir():
            _unmount(path)


def unmount_bundle(bundle: Path) -> None:
    """Unmount everything in the bundle. Containers that joined its /dev/shm keep it until they exit. Idempotent."""
    _unmount(shared_memory_path(bundle))
    unmount_subpaths(bundle)


def _unmount(path: Path) -> None:
    with suppress(OSError):
        unmount(str(path), MNT_DETACH | UMOUNT_NOFOLLOW)
