"""Exercises typical uses of testcontainers. Needs DOCKER_HOST, the busybox image and the image from tests/harness/reaper.py."""

from pathlib import Path
from tempfile import TemporaryDirectory
from urllib.request import urlopen

from testcontainers.compose import DockerCompose
from testcontainers.core.container import DockerContainer
from testcontainers.core.network import Network
from testcontainers.core.wait_strategies import HttpWaitStrategy, LogMessageWaitStrategy

COMPOSE = """
services:
  web:
    image: busybox
    command: sh -c 'echo composed > /index.html; exec httpd -f -h /'
    ports: ["80"]
"""


def check_ports_and_aliases(directory: Path) -> None:
    (directory / "index.html").write_text("served")
    with Network() as network:
        web = DockerContainer("busybox").with_command("httpd -f -h /www").with_exposed_ports(80)
        web.with_volume_mapping(directory, "/www").with_network(network).with_network_aliases("web")
        with web.waiting_for(HttpWaitStrategy(80).for_status_code(200)):
            url = f"http://{web.get_container_host_ip()}:{web.get_exposed_port(80)}/"
            assert urlopen(url).read() == b"served"
            assert web.exec(["cat", "/www/index.html"]).output == b"served"
            client = DockerContainer("busybox").with_network(network).with_command("wget -qO- http://web/")
            with client:
                assert client.wait() == 0
                assert client.get_logs()[0] == b"served"


def check_files_and_environment(directory: Path) -> None:
    container = (
        DockerContainer("busybox")
        .with_command("sh -c 'echo ready; exec sleep 1000'")
        .with_env("WHO", "me")
        .with_tmpfs_mount("/fast", "size=1m")
    )
    container.waiting_for(LogMessageWaitStrategy("ready"))  # treats an exit as a failure, hence the sleep
    with container.with_copy_into_container(b"copied", "/tmp/in"):
        assert container.exec(["sh", "-c", "echo $WHO $(cat /tmp/in)"]).output == b"me copied\n"
        container.copy_from_container("/tmp/in", directory / "out")
    assert (directory / "out").read_text() == "copied"


def check_compose(directory: Path) -> None:
    (directory / "compose.yaml").write_text(COMPOSE)
    with DockerCompose(directory, wait=False) as compose:
        host, port = compose.get_service_host_and_port("web", 80)
        compose.wait_for(f"http://{host}:{port}/")
        assert urlopen(f"http://{host}:{port}/").read() == b"composed\n"
        assert compose.exec_in_container(["cat", "/index.html"], "web")[0] == "composed\n"


if __name__ == "__main__":
    for step in (check_ports_and_aliases, check_files_and_environment, check_compose):
        with TemporaryDirectory() as name:
            step(Path(name))
