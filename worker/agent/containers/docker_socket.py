"""Decides which engine a task reaches through a mount of Docker's socket. The service's spec keeps Docker's path."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path

from msgspec.structs import replace

from common.compose.runtime_policy import runtime_policy
from common.model import Task
from common.model.container import HostConfig
from common.specs.docker_socket import is_docker_socket_mount
from worker.host.docker_roots import find_docker_roots
from worker.host.docker_socket import DockerSocketPath


async def with_daemon_socket(config: HostConfig, task: Task, socket: Path, host: Path = Path("/")) -> HostConfig:
    """Mount this daemon's `socket` instead of Docker's: always for a compose project, and otherwise on a host without Docker."""
    if not config.mounts or not any(map(is_docker_socket_mount, config.mounts)):
        return config

    is_compose_task = runtime_policy(task.service_annotations).runs_unmodified_files
    if not is_compose_task and await asyncio.to_thread(_has_docker_or_its_socket, host):
        return config

    mounts = [replace(mount, source=str(socket)) if is_docker_socket_mount(mount) else mount for mount in config.mounts]
    return replace(config, mounts=mounts)


def _has_docker_or_its_socket(host: Path) -> bool:
    docker_socket = DockerSocketPath(host)
    if docker_socket.is_shoals():
        return False
    return os.path.lexists(docker_socket.path) or docker_socket.belongs_to_docker() or bool(find_docker_roots(host))
