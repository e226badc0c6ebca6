"""A mount of Docker's socket gets the daemon's, unless a Swarm service could mean the host's Docker."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from common.compose.names import COMPOSE_MODE_LABEL, STACK_LABEL
from common.model.container import HostConfig
from common.model.shared import Mount
from tests.harness.tasks import task
from worker.agent.containers.docker_socket import with_daemon_socket
from worker.host.docker_socket import DockerSocketPath

SOURCES = ["/var/run/docker.sock", "/run/docker.sock", "/srv/docker.sock"]
MAPPED_SOURCES = ["/run/a.sock", "/run/a.sock", "/srv/docker.sock"]
COMPOSE_LABELS = {COMPOSE_MODE_LABEL: "true"}


async def map_sources(labels: dict[str, str], host: Path) -> list[str]:
    config = HostConfig(mounts=[Mount(type="bind", source=source, target=source) for source in SOURCES])
    mapped = await with_daemon_socket(config, replace(task(), service_annotations=labels), Path("/run/a.sock"), host)
    return [mount.source for mount in mapped.mounts or ()]


@pytest.mark.parametrize("labels", [{}, {STACK_LABEL: "shop"}, COMPOSE_LABELS])
async def test_dockers_socket_paths_are_mapped_on_a_host_without_docker(labels: dict[str, str], tmp_path: Path) -> None:
    assert await map_sources(labels, tmp_path) == MAPPED_SOURCES


@pytest.mark.parametrize("path", ["run/docker.sock", "usr/bin/dockerd", "var/lib/docker/containers"])
async def test_only_compose_tasks_are_mapped_on_a_host_with_docker(path: str, tmp_path: Path) -> None:
    (tmp_path / path).mkdir(parents=True)

    assert await map_sources({STACK_LABEL: "shop"}, tmp_path) == SOURCES
    assert await map_sources(COMPOSE_LABELS, tmp_path) == MAPPED_SOURCES


async def test_shoals_own_socket_at_dockers_path_does_not_count_as_docker(tmp_path: Path) -> None:
    path = DockerSocketPath(tmp_path)
    path.path.parent.mkdir()
    path.own_path.touch()
    path.path.hardlink_to(path.own_path)

    assert await map_sources({STACK_LABEL: "shop"}, tmp_path) == MAPPED_SOURCES
