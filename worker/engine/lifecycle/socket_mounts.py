"""Keeps the API reachable from containers that mount the daemon's socket.

A bind mount refers to a file, not to its path. A restarted daemon creates a new socket file, so containers that outlived the old
daemon would keep a socket on which nothing listens.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Collection, Iterable
from functools import partial

import structlog

from common.aio.daemon_thread import run_in_daemon_thread
from common.specs.bind_mounts import normalize_host_path
from worker.engine.container.container import Container
from worker.engine.container.record import MountPoint
from worker.runtime import syscalls

log = structlog.get_logger()


async def refresh_socket_mounts(containers: Iterable[Container], sockets: Collection[str]) -> None:
    """Mount the current `sockets` in every running container that has earlier ones. Failures are logged."""
    for container in containers:
        for point in container.record.mounts:
            if not container.is_alive or point.type != "bind" or normalize_host_path(point.source) not in sockets:
                continue
            replace_mount = partial(_replace_mount, container.state.pid, point)
            try:
                await asyncio.wrap_future(run_in_daemon_thread(replace_mount, "socket mount"))
            except OSError as error:
                log.warning(
                    "failed to mount the new API socket: restart the container",
                    container=container.name,
                    reason=str(error),
                )


def _replace_mount(pid: int, point: MountPoint) -> None:
    """Replace a bind mount of process `pid`. The calling thread stays in that process's mount namespace, so it must exit."""
    current = os.stat(point.source)
    mount = syscalls.open_bind_mount(point.source)
    try:
        syscalls.unshare(syscalls.CLONE_FS)
        syscalls.enter_mount_namespace(f"/proc/{pid}/ns/mnt")
        target = os.path.realpath(point.destination)
        if os.path.samestat(os.stat(target), current):
            return

        if os.path.isdir(target):  # a failed replacement would leave nothing mounted
            raise IsADirectoryError(f"{point.destination} is a directory")

        syscalls.unmount(target, syscalls.MNT_DETACH)
        syscalls.move_mount(os.dup(mount), target)
        if not point.rw:
            syscalls.mount("", target, flags=syscalls.MS_REMOUNT | syscalls.MS_BIND | syscalls.MS_RDONLY)
    finally:
        os.close(mount)
