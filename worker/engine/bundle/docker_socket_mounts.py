"""Keeps directories from taking the place of Docker's socket, on the host and in a container."""

from __future__ import annotations

import os
import posixpath
from collections.abc import Iterable
from contextlib import ExitStack, suppress
from pathlib import Path

from common.specs.docker_socket import is_docker_socket_path
from worker.engine.container.record import MountPoint
from worker.runtime.syscalls import open_in_root


def is_missing_docker_socket(point: MountPoint) -> bool:
    return point.create_source and is_docker_socket_path(point.source) and not os.path.exists(point.source)


def create_socket_placeholder(bundle: Path) -> str:
    """Return an empty file to mount instead. Creating the source, as for other paths, would keep dockerd from starting."""
    placeholder = bundle / "missing-socket"
    placeholder.touch()
    return str(placeholder)


def remove_directory_mount_points(rootfs: Path, points: Iterable[MountPoint]) -> None:
    """Remove the empty directories that starts without the socket left in the container. A file cannot be mounted on one."""
    for point in points:
        if point.type != "bind" or not is_docker_socket_path(point.source):
            continue

        directory, name = posixpath.split(point.destination)
        with suppress(OSError), ExitStack() as stack:
            root = os.open(rootfs, os.O_PATH | os.O_DIRECTORY)
            stack.callback(os.close, root)
            parent = open_in_root(root, directory, os.O_PATH | os.O_DIRECTORY)
            stack.callback(os.close, parent)
            os.rmdir(name, dir_fd=parent)
