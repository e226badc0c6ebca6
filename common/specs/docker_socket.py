"""Recognizes mounts of Docker's socket, which compose projects use to reach the API of their node."""

from __future__ import annotations

from common.model.shared import Mount

DOCKER_SOCKET_PATHS = ("/var/run/docker.sock", "/run/docker.sock")


def is_docker_socket_mount(mount: Mount) -> bool:
    return mount.type == "bind" and mount.source in DOCKER_SOCKET_PATHS
