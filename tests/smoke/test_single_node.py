"""Each main job of a single node works end to end, with a real daemon, default settings and real clients."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from examples.lab.host import Host
from tests.harness.lab import lab
from tests.harness.wait import until

pytestmark = pytest.mark.needs("privileges")

WEB_SERVER = "httpd -f -p 80 -h /www"
DOCKERFILE = f"""
FROM busybox
RUN mkdir /www && echo built >/www/index.html
CMD {WEB_SERVER}
"""
COMPOSE_FILE = """
services:
  web:
    build: .
    init: true
    ports: ["8081:80"]
"""


@pytest.fixture(scope="module")
def node() -> Iterator[Host]:
    """Start a node in a new interpreter, as users do, rather than from the harness's preloaded process."""
    with lab(managers=1, workers=0, new=True) as single_node:
        yield single_node.managers[0]


def fetch(node: Host, url: str, *options: str) -> str:
    """Return the response body, or an empty string if the request fails."""
    return node.run("sh", "-c", '"$@" || true', "sh", "curl", "--silent", "--fail", "--max-time", "10", *options, url)


def serve_text(text: str) -> list[str]:
    return ["sh", "-c", f"mkdir /www && echo {text} >/www/index.html && exec {WEB_SERVER}"]


def test_container_is_isolated_and_returns_its_exit_code(node: Host) -> None:
    node.docker(
        "run", "--detach", "--name", "job", "--hostname", "box", "busybox", "sh", "-c", "echo $$ $(hostname); exit 3"
    )
    assert node.docker("wait", "job") == "3\n"
    assert node.docker("logs", "job") == "1 box\n"


def test_build_produces_a_runnable_image(node: Host, tmp_path: Path) -> None:
    (tmp_path / "Dockerfile").write_text(DOCKERFILE)
    node.shoal("build", "--tag", "site", str(tmp_path))
    assert node.docker("run", "--rm", "site", "cat", "/www/index.html") == "built\n"


def test_registry_returns_a_pushed_image(node: Host) -> None:
    image = "localhost:5000/snapshot"
    node.docker("run", "--name", "source", "busybox", "sh", "-c", "echo pushed >/marker")
    node.docker("commit", "source", image)
    node.docker("push", image)
    node.docker("rmi", image)
    node.docker("pull", image)
    assert node.docker("run", "--rm", image, "cat", "/marker") == "pushed\n"


def test_service_replaces_a_killed_task(node: Host) -> None:
    def list_containers() -> set[str]:
        return set(node.docker("ps", "--quiet", "--filter", "label=com.docker.swarm.service.name=pool").split())

    options = ["--name", "pool", "--replicas", "2", "--publish", "8080:80", "--restart-delay", "0s", "--init"]
    node.shoal("service", "create", *options, "busybox", *serve_text("pool"))
    victim, _ = list_containers()
    node.docker("kill", victim)
    until(lambda: len(list_containers() - {victim}) == 2, "the killed task is replaced")
    until(lambda: fetch(node, "http://127.0.0.1:8080/") == "pool\n", "the published port responds")


def test_up_deploys_a_compose_project_and_down_removes_it(node: Host, tmp_path: Path) -> None:
    (tmp_path / "Dockerfile").write_text(DOCKERFILE)
    (tmp_path / "compose.yaml").write_text(COMPOSE_FILE)
    project = ["--file", str(tmp_path / "compose.yaml"), "--project-name", "shop"]
    node.shoal("up", "--detach", *project)
    until(lambda: fetch(node, "http://127.0.0.1:8081/") == "built\n", "the project's port responds")
    node.shoal("down", *project)
    assert node.docker("service", "ls", "--quiet", "--filter", "name=shop_") == ""


def test_proxy_serves_https_with_a_trusted_certificate(node: Host) -> None:
    node.shoal("service", "create", "--name", "site", "--web", "site.internal:80", "busybox", *serve_text("secure"))
    node.run("tee", "/tmp/ca.pem", stdin=node.shoal("web", "trust", "--print"))
    options = ["--cacert", "/tmp/ca.pem", "--connect-to", "::127.0.0.1:"]
    until(lambda: fetch(node, "https://site.internal/", *options) == "secure\n", "the route responds over HTTPS")
    assert fetch(node, "http://site.internal/", "--location", *options) == "secure\n"


def test_backup_restores_a_deleted_volume(node: Host) -> None:
    node.docker("run", "--rm", "--volume", "orders:/data", "busybox", "sh", "-c", "echo 42 >/data/total")
    node.shoal("volume", "target", "add", "offsite", "/var/lib/backups")
    node.shoal("volume", "backup", "orders", "--to", "offsite")
    node.docker("volume", "rm", "orders")
    node.shoal("volume", "restore", "orders", "--from", "offsite")
    assert node.docker("run", "--rm", "--volume", "orders:/data", "busybox", "cat", "/data/total") == "42\n"
