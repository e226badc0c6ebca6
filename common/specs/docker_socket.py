"""Recognizes mounts of Docker's socket, which compose projects use to reach the API of their node."""

from __future__ import annotations

from common.model.shared import Mount
from common.specs.bind_mounts import normalize_host_path

DOCKER_SOCKET_PATHS = ("/var/run/docker.sock", "/run/docker.sock")


def is_docker_socket_path(path: str) -> bool:
    return normalize_host_path(path) in DOCKER_SOCKET_PATHS


def is_docker_socket_mount(mount: Mount) -> bool:
    return mount.type == "bind" and mount.source in DOCKER_SOCKET_PATHS
