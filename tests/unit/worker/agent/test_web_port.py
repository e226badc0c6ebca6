"""Tests the port of routes that name none, from the compose file to the container."""

from pathlib import Path

import pytest

from tests.unit.common.compose.test_project_semantics import container_spec
from worker.agent.readiness.web_port import default_web_port

ROUTER = "labels: {traefik.http.routers.web.rule: 'Host(`a.example`)'}"


@pytest.mark.parametrize(
    ("lines", "image_ports", "port"),
    [
        (f"ports: ['18080:8000'], {ROUTER}", [], 8000),
        (f"ports: ['9000:9000'], {ROUTER}", ["80/tcp"], 80),
        (f"ports: ['9000:9000', '53:53/udp'], expose: [8000, 8001], {ROUTER}", ["8080/tcp"], 8000),
        (f"ports: ['18080:8000'], deploy: {{{ROUTER}}}", ["9000/tcp"], 8000),
        (ROUTER, ["443/tcp", "80/tcp", "53/udp"], 80),
        (ROUTER, [], 0),
        ("x-shoal: {web: a.example}", ["80/tcp", "53/udp"], 80),
        ("x-shoal: {web: a.example}", ["80/tcp", "443/tcp"], 0),
    ],
)
def test_traefik_router_uses_the_lowest_port_and_other_routes_the_only_one(
    tmp_path: Path, lines: str, image_ports: list[str], port: int
) -> None:
    assert default_web_port(image_ports, container_spec(tmp_path, lines).get("Labels", {})) == port


@pytest.mark.parametrize(
    "labels",
    [
        "{traefik.enable: 'false'}",
        "{traefik.http.routers.web.rule: 'Host(`a.example`)', traefik.http.services.web.loadbalancer.server.port: 80}",
    ],
)
def test_ports_do_not_change_the_containers_of_a_service_that_needs_no_default(tmp_path: Path, labels: str) -> None:
    with_ports = container_spec(tmp_path, f"ports: ['5432:5432'], labels: {labels}")
    assert with_ports == container_spec(tmp_path, f"labels: {labels}")


@pytest.mark.parametrize("text", ["", "http", "0", "65536", "9" * 5000])
def test_invalid_port_label_is_ignored(text: str) -> None:
    assert default_web_port(["80/tcp"], {"shoal.traefik-port": text}) == 80
