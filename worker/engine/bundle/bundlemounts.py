"""Mounts of the host's beside a container's bundle: its shared /dev/shm, and sub-paths of volumes while it is created."""

from __future__ import annotations

import os
import stat
from contextlib import suppress
from pathlib import Path

from worker.runtime.selinux import context_mount_option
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
    """Where the /dev/shm lies that a container shares with others (`--ipc shareable`)."""
    return bundle / _SHM_DIR


def mount_shared_memory(bundle: Path, size: int, label: str) -> Path:
    """`size` in bytes; `label` is SELinux's."""
    path = shared_memory_path(bundle)
    path.mkdir(parents=True, exist_ok=True)
    mount(
        "shm",
        str(path),
        "tmpfs",
        MS_NOSUID | MS_NODEV | MS_NOEXEC,
        f"mode=1777,size={size}{context_mount_option(label)}",
    )
    return path


def bind_mount_fd(bundle: Path, name: int | str, fd: int) -> Path:
    """Give what `fd` (a folder or a file) has open a path of its own: a runtime in another namespace cannot use descriptors."""
    path = bundle / _SUBPATHS_DIR / str(name)
    path.parent.mkdir(parents=True, exist_ok=True)
    if stat.S_ISDIR(os.fstat(fd).st_mode):
        path.mkdir(exist_ok=True)
    else:
        path.touch()
    mount(f"/proc/self/fd/{fd}", str(path), flags=MS_BIND | MS_REC)
    return path


def attach_mount(bundle: Path, name: str, made: int) -> Path:
    """Put a new mount (a descriptor, which is closed) beside the sub-paths."""
    path = bundle / _SUBPATHS_DIR / name
    path.parent.mkdir(parents=True, exist_ok=True)
    if stat.S_ISDIR(os.fstat(made).st_mode):
        path.mkdir(exist_ok=True)
    else:
        path.touch()
    move_mount(made, str(path))
    return path


def unmount_subpaths(bundle: Path) -> None:
    """Idempotent. A created container keeps what it has of them."""
    with suppress(FileNotFoundError):
        for path in (bundle / _SUBPATHS_DIR).iterdir():
            _unmount(path)


def unmount_all(bundle: Path) -> None:
    """Idempotent. Those who joined a shared /dev/shm keep it until they end."""
    _unmount(shared_memory_path(bundle))
    unmount_subpaths(bundle)


def _unmount(path: Path) -> None:
    with suppress(OSError):
        unmount(str(path), MNT_DETACH | UMOUNT_NOFOLLOW)
