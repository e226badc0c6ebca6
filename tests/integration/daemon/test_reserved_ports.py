"""Tests that the built-in registry and the automatic routes leave ports 5000, 80 and 443 to projects that publish them."""

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.daemon import Daemon, daemon
from tests.harness.images import busybox_archive
from tests.harness.services import Services
from tests.harness.wait import until

# The server logs every connection, so the log shows whether registry requests arrived.
DOCKERFILE = """
FROM busybox
LABEL of=site
ARG VERSION
RUN mkdir -p /site && echo "version $VERSION" >/site/index.html
CMD ["httpd", "-f", "-vv", "-h", "/site"]
"""
COMPOSE_FILE = """
services:
  web:
    build: {{context: ., args: {{VERSION: {version}}}}}
    ports: {ports}
    stop_signal: SIGKILL
    deploy: {{update_config: {{monitor: 100ms, order: stop-first}}, rollback_config: {{monitor: 100ms}}}}
"""
RECORD_OF_PORT_5000 = "foreign-ports/5000"


@pytest.fixture(scope="module")
def shoald() -> Iterator[Daemon]:
    with daemon("--registry", "localhost:5000") as node:
        node.docker("load", "-i", str(busybox_archive()))
        yield node


@pytest.fixture
def services(services: Services) -> Iterator[Services]:
    """Also remove the images and the build cache, which would count as leftovers."""
    yield services
    services.remove_all()
    until(
        lambda: not services.daemon.call_api("/containers/json", all="1", filters={"label": ["of=site"]}),
        "no container of a removed stack holds its image",
    )
    services.daemon.call_api("/images/prune", "POST", filters={"dangling": ["false"], "label": ["of=site"]})
    services.daemon.call_api("/build/prune", "POST", all="1")


def up(shoald: Daemon, directory: Path, ports: list[str], version: int = 1) -> subprocess.CompletedProcess[str]:
    directory.mkdir(exist_ok=True)
    (directory / "Dockerfile").write_text(DOCKERFILE)
    (directory / "compose.yaml").write_text(COMPOSE_FILE.format(version=version, ports=ports))
    return shoald.shoal("up", "-d", "-f", str(directory / "compose.yaml"))


def wait_for_page(shoald: Daemon, url: str, text: str) -> None:
    command = shoald.inside("curl", "-sk", "-m", "5", url)
    until(lambda: text in subprocess.run(command, capture_output=True, text=True, check=False).stdout, f"{url}: {text}")


def give_port_back_to_registry(shoald: Daemon) -> None:
    """The daemon writes the record again for as long as a removed task still has the port."""
    command = shoald.inside("curl", "-s", "-m", "5", "http://localhost:5000/v2/")

    def is_registry_listening() -> bool:
        (shoald.root / RECORD_OF_PORT_5000).unlink(missing_ok=True)
        return "{}" in subprocess.run(command, capture_output=True, text=True, check=False).stdout

    until(is_registry_listening, "the registry listens on port 5000")


@pytest.mark.parametrize("port", ["5000:80", "127.0.0.1:5000:80"])
def test_registry_names_work_while_a_project_publishes_port_5000(
    shoald: Daemon, services: Services, tmp_path: Path, port: str
) -> None:
    for version in (1, 2):
        result = up(shoald, tmp_path / "shop", [port], version)
        assert result.returncode == 0, result.stderr
        wait_for_page(shoald, "http://localhost:5000/", f"version {version}")

    shoald.docker("tag", "busybox", "localhost:5000/tool:1")
    shoald.docker("push", "localhost:5000/tool:1")
    shoald.docker("rmi", "localhost:5000/tool:1")
    shoald.docker("pull", "localhost:5000/tool:1")
    shoald.call_api("/auth", "POST", body={"serveraddress": "localhost:5000", "username": "me", "password": "secret"})
    until((shoald.root / RECORD_OF_PORT_5000).exists, "the registry has left the port to the project")
    logs = shoald.docker_result("logs", services.containers("shop_web")[0]["Id"])
    assert "url:/\n" in logs.stderr
    assert "/v2" not in logs.stderr

    assert shoald.shoal("stack", "rollback", "shop").returncode == 0
    wait_for_page(shoald, "http://localhost:5000/", "version 1")

    assert shoald.shoal("stack", "rm", "shop").returncode == 0
    give_port_back_to_registry(shoald)
    wait_for_page(shoald, "http://localhost:5000/v2/tool/tags/list", '"tags":["1"]')


@pytest.mark.usefixtures("services")
def test_switch_from_port_80_to_a_domain_can_be_rolled_back(shoald: Daemon, tmp_path: Path) -> None:
    directory = tmp_path / "site"
    assert up(shoald, directory, ["80:80"]).returncode == 0
    until(lambda: "succeeded" in shoald.shoal("stack", "history", "site").stdout, "the first revision has succeeded")
    file = directory / "compose.yaml"
    file.write_text(file.read_text().replace("ports: ['80:80']", "x-shoal: {web: 'site.internal:80'}"))
    assert shoald.shoal("up", "-d", "-f", str(file)).returncode == 0
    assert "site.internal" in shoald.shoal("web", "ls").stdout

    result = shoald.shoal("rollback", "site")
    assert result.returncode == 0, result.stderr
    assert "another process" not in result.stdout + result.stderr
    wait_for_page(shoald, "http://localhost/", "version 1")


def test_automatic_routes_release_ports_80_and_443(shoald: Daemon, services: Services, tmp_path: Path) -> None:
    assert up(shoald, tmp_path / "first", ["8080:80"]).returncode == 0
    wait_for_page(shoald, "https://web.first.localhost/", "version 1")

    result = up(shoald, tmp_path / "second", ["80:80", "443:80"], version=2)
    assert result.returncode == 0, result.stderr
    assert "https://web.second.localhost" not in result.stdout, "the proxy does not have port 443"
    wait_for_page(shoald, "http://localhost/", "version 2")
    wait_for_page(shoald, "http://localhost:443/", "version 2")

    services.remove("second_web")
    wait_for_page(shoald, "https://web.first.localhost/", "version 1")


@pytest.mark.usefixtures("services")
@pytest.mark.parametrize("port", [80, 5000])
def test_container_in_the_host_network_gets_the_ports_that_it_exposes(
    shoald: Daemon, tmp_path: Path, port: int
) -> None:
    assert up(shoald, tmp_path / "first", ["8080:80"]).returncode == 0
    wait_for_page(shoald, "https://web.first.localhost/", "version 1")
    give_port_back_to_registry(shoald)

    server = ("busybox", "httpd", "-f", "-p", str(port), "-h", "/etc")
    shoald.docker("run", "-d", "--name", "native", "--network", "host", "--expose", str(port), *server)
    try:
        wait_for_page(shoald, f"http://localhost:{port}/passwd", "root:")
    finally:
        shoald.remove_containers("native")


@pytest.mark.usefixtures("services")
def test_up_fails_if_no_node_can_bind_a_service_port(shoald: Daemon, tmp_path: Path) -> None:
    """The plan detects only TCP conflicts, so this one is found by the node."""
    script = (
        "import socket, sys; s = socket.socket(type=socket.SOCK_DGRAM); s.bind(('', 5353)); print(); sys.stdin.read()"
    )
    command = shoald.inside(sys.executable, "-uc", script)
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout is not None
        holder.stdout.readline()
        result = up(shoald, tmp_path / "dns", ["5353:53/udp"])
    assert result.returncode != 0
    assert "port 5353/udp on node" in result.stderr


@pytest.mark.usefixtures("services")
def test_up_fails_if_a_task_cannot_bind_its_port(shoald: Daemon, tmp_path: Path) -> None:
    shoald.launch("holder", "sleep", "999", PortBindings={"80/tcp": [{"HostIp": "127.0.0.1", "HostPort": "5000"}]})
    try:
        result = up(shoald, tmp_path / "late", ["127.0.0.1:5000:80"])
    finally:
        shoald.remove_containers("holder")
    assert result.returncode != 0
    assert "container holder" in result.stderr
