"""Finds errors that would otherwise appear only when a container starts, after its predecessor has already stopped.

The checks read the image's files. They pass whenever a mount or the runtime could supply what the image lacks.
"""

from __future__ import annotations

import asyncio
import os
import posixpath
import stat
from collections.abc import Sequence
from pathlib import Path, PurePosixPath

from common.errors import InvalidArgument
from common.model import Task, TaskState
from common.protocol.wire import Assignments
from common.specs.devices import NVIDIA_RUNTIME
from worker.engine.container.record import ContainerRecord
from worker.engine.spec.merge import build_environment
from worker.images.containerpath import resolve_symlinks
from worker.images.store import LocalImageStore
from worker.runtime.users import resolve_user

_RUNTIME_MOUNTS = ("/dev", "/proc", "/sys")


def waits_for_running_task(task: Task, assignments: Assignments) -> bool:
    """Return whether the task is being prepared to replace a task that keeps running on this node until then."""
    return task.desired_state is TaskState.READY and any(
        (other.service_id, other.slot) == (task.service_id, task.slot) and other.desired_state is TaskState.RUNNING
        for other in assignments.tasks.values()
    )


async def check_container_can_start(images: LocalImageStore, record: ContainerRecord) -> None:
    """Raise InvalidArgument if the created container's command or user does not exist."""
    if record.host.device_requests or record.host.runtime == NVIDIA_RUNTIME:
        return  # device plugins add files
    rootfs = await images.mount_rootfs(record.id)
    try:
        await asyncio.to_thread(check_image_files, rootfs, record)
    finally:
        await images.unmount_rootfs(record.id)


def check_image_files(rootfs: Path, record: ContainerRecord) -> None:
    root = os.open(rootfs, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        destinations = [point.destination for point in (*record.mounts, *record.files)]
        destinations += [*(record.host.tmpfs or ()), *_RUNTIME_MOUNTS]
        mounted = [_resolve(root, path) for path in destinations]
        if not any(_is_mounted(root, path, mounted) for path in ("/etc/passwd", "/etc/group")):
            resolve_user(rootfs, record.config.user, record.host.group_add or ())
        _check_command(root, record, mounted)
    except OSError:
        pass  # the result is unknown, and the start decides
    finally:
        os.close(root)


def _check_command(root: int, record: ContainerRecord, mounted: Sequence[PurePosixPath]) -> None:
    name = record.command[0]
    variables = dict(text.partition("=")[::2] for text in build_environment(record.config, "", "/"))
    if "PATH" not in variables:
        return  # the runtime then has its own default
    directories = [""] if "/" in name else variables["PATH"].split(":")
    candidates = [posixpath.join("/", record.config.working_dir, directory, name) for directory in directories]
    if any(_is_mounted(root, path, mounted) for path in candidates):
        return

    modes = [mode for path in candidates if (mode := _file_mode(root, path))]
    if any(stat.S_ISREG(mode) and mode & 0o111 for mode in modes):
        return
    if "/" not in name:
        reason = "executable file not found in $PATH"
    elif modes:
        reason = "permission denied"
    else:
        reason = f"stat {name}: no such file or directory"
    raise InvalidArgument(f'exec: "{name}": {reason}')


def _is_mounted(root: int, path: str, mounted: Sequence[PurePosixPath]) -> bool:
    """Return whether `path`, or a directory on the way to it, is at or below a mount point."""
    steps = (_resolve(root, str(step)) for step in (PurePosixPath(path), *PurePosixPath(path).parents))
    return any(step.is_relative_to(mount) for step in steps for mount in mounted)


def _resolve(root: int, path: str) -> PurePosixPath:
    return PurePosixPath("/", resolve_symlinks(root, path))


def _file_mode(root: int, path: str) -> int:
    """Return the mode of the file in the image, or 0 if there is none."""
    try:
        return os.stat(_resolve(root, path).relative_to("/"), dir_fd=root, follow_symlinks=False).st_mode
    except (FileNotFoundError, NotADirectoryError):
        return 0
