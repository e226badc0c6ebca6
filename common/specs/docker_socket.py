"""Recognizes mounts of Docker's socket, which compose projects use to reach the API of their node."""

from __future__ import annotations

from collections.abc import Sequence

from common.model.shared import Mount
from common.specs.bind_mounts import is_within, normalize_host_path

DOCKER_SOCKET_PATHS = ("/var/run/docker.sock", "/run/docker.sock")
_SOCKET_DIRECTORIES = ("/var/run", "/run")


def is_docker_socket_path(path: str) -> bool:
    return normalize_host_path(path) in DOCKER_SOCKET_PATHS


def is_docker_socket_mount(mount: Mount) -> bool:
    return mount.type == "bind" and mount.source in DOCKER_SOCKET_PATHS


def find_socket_directory(mounts: Sequence[Mount]) -> str:
    """Return the mounted directory of Docker's socket, or "" if there is none or the socket is also mounted outside it.

    A mount of the socket inside that directory does not count: the kernel detaches it when dockerd replaces the file.
    """
    directories = [
        mount for mount in mounts if mount.type == "bind" and normalize_host_path(mount.source) in _SOCKET_DIRECTORIES
    ]
    covered = [_resolve_var_run(mount.target) for mount in directories]
    sockets = [_resolve_var_run(mount.target) for mount in mounts if is_docker_socket_mount(mount)]
    if not directories or any(not is_within(target, covered) for target in sockets):
        return ""
    return normalize_host_path(directories[0].source)


def _resolve_var_run(path: str) -> str:
    """Most images link /var/run to /run."""
    return path.removeprefix("/var") if is_within(path, ["/var/run"]) else path
