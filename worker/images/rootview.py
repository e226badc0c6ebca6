"""Opens a container's root in a child process.

A running container is opened through /proc/<pid>/root. For a stopped container, its volumes are bind-mounted in a private mount
namespace, so the mounts disappear even if the process crashes.
"""

from __future__ import annotations

import os
import stat
from signal import SIGKILL
from typing import TYPE_CHECKING

from worker.runtime.syscalls import (
    CLONE_NEWNS,
    MS_BIND,
    MS_PRIVATE,
    MS_RDONLY,
    MS_REC,
    MS_REMOUNT,
    die_with_parent,
    enter_user_namespace,
    mount,
    open_in_root,
    unshare,
)

if TYPE_CHECKING:
    from worker.images.job_types import ContainerRoot, RootBind

_DIRECTORY_FLAGS = os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC


def open_container_root(job: ContainerRoot) -> int:
    """Return a descriptor for job["root"], with job["binds"] and job["read_only"] applied for this process only.

    If job["users"] names a user namespace, the process enters it as root,
    so file ownership appears as it does in the container.
    """
    root = _mount_and_open_root(job)
    if users := job.get("users"):
        import shutil  # noqa: F401  # used on demand, when this process may no longer be allowed to read the library

        enter_user_namespace(users)
        die_with_parent(SIGKILL)  # the kernel clears this when credentials change
    return root


def _mount_and_open_root(job: ContainerRoot) -> int:
    root, binds = job["root"], job.get("binds") or []
    if not binds and not job.get("read_only"):
        return os.open(root, _DIRECTORY_FLAGS)
    unshare(CLONE_NEWNS)
    mount("", "/", flags=MS_REC | MS_PRIVATE)
    mount(root, root, flags=MS_BIND)
    top = os.open(root, _DIRECTORY_FLAGS)
    for bind in sorted(binds, key=lambda bind: str(bind["target"]).count("/")):
        _bind_mount(top, bind)
    if job.get("read_only"):
        mount("", root, flags=MS_BIND | MS_REMOUNT | MS_RDONLY)
    return top


def _bind_mount(root: int, bind: RootBind) -> None:
    try:
        source = _open_source(bind)
    except FileNotFoundError:
        return  # a missing source is reported when the container starts
    is_dir = stat.S_ISDIR(os.fstat(source).st_mode)
    target = _ensure_mount_point(root, bind["target"].strip("/"), is_dir=is_dir)
    mount(f"/proc/self/fd/{source}", f"/proc/self/fd/{target}", flags=MS_BIND | MS_REC)
    os.close(target)
    os.close(source)
    if bind.get("read_only"):
        _make_read_only(root, bind["target"])


def _open_source(bind: RootBind) -> int:
    """Open a bind's source. A subpath is resolved inside the volume, so symlinks created by a container cannot escape it."""
    source = os.open(bind["source"], os.O_PATH | os.O_CLOEXEC)
    if not bind.get("inside"):
        return source
    try:
        return open_in_root(source, bind["inside"], os.O_PATH)
    finally:
        os.close(source)


def _make_read_only(root: int, target: str) -> None:
    mounted = open_in_root(root, target, os.O_PATH)
    try:
        mount("", f"/proc/self/fd/{mounted}", flags=MS_BIND | MS_REMOUNT | MS_RDONLY)
    finally:
        os.close(mounted)


def _ensure_mount_point(root: int, path: str, *, is_dir: bool) -> int:
    """Open the mount point, creating it as a container start would if the image lacks it."""
    try:
        return open_in_root(root, path, os.O_PATH)
    except FileNotFoundError:
        pass
    head, _, base = path.rpartition("/")
    parent = _ensure_mount_point(root, head or ".", is_dir=True)
    try:
        if is_dir:
            os.mkdir(base, 0o755, dir_fd=parent)
        else:
            os.close(os.open(base, os.O_CREAT | os.O_WRONLY | os.O_EXCL, 0o644, dir_fd=parent))
    finally:
        os.close(parent)
    return open_in_root(root, path, os.O_PATH)
