"""Tests ssh:// addresses against a real sshd: with Shoal's client, also on simulated macOS and Windows, and with Docker's."""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from examples.lab.host import REPO
from tests.harness.lab import lab
from tests.harness.servers import Laptop, Servers, start_sshd

pytestmark = pytest.mark.long

PLATFORMS = ["linux", "darwin", "win32"]
INSTALL_SCRIPT = f"""
mount -t tmpfs tmpfs /usr/local
mkdir /usr/local/bin
printf '#!/bin/sh\\nPYTHONPATH={REPO} exec {sys.executable} -m shoal "$@"\\n' | install /dev/stdin /usr/local/bin/shoal
PYTHONPATH={REPO} {sys.executable} -c 'from shoal.install.docker_shim import install_shim; install_shim()'
"""


@pytest.fixture(scope="module")
def servers() -> Iterator[Servers]:
    """A one-node cluster, whose host has `shoal` and the `docker` shim but no Docker."""
    with lab(managers=1, workers=0) as cluster_lab:
        servers = Servers(cluster_lab, Laptop(cluster_lab))
        start_sshd(servers.hosts[0], servers.laptop)
        servers.hosts[0].run("sh", "-ec", INSTALL_SCRIPT)
        yield servers


def server_url(servers: Servers, user: str = "root") -> str:
    return f"ssh://{servers.address(servers.hosts[0], user)}"


def client_command(servers: Servers, platform: str, *arguments: str) -> list[str]:
    module = ["shoal"] if platform == "linux" else ["tests.harness.foreign_client", platform]
    return servers.laptop.command(sys.executable, "-m", *module, "-H", server_url(servers), *arguments)


def run_command(command: list[str], stdin: bytes = b"") -> bytes:
    result = subprocess.run(command, input=stdin, capture_output=True, timeout=300, check=False)
    assert result.returncode == 0, result.stderr.decode()
    return result.stdout


@contextmanager
def running(command: list[str]) -> Iterator[subprocess.Popen[str]]:
    with subprocess.Popen(
        command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True, process_group=0
    ) as process:
        try:
            yield process
        finally:
            process.terminate()


def count_logins(servers: Servers) -> int:
    return servers.hosts[0].run("cat", "/tmp/server/sshd.log").count("Accepted publickey")


@pytest.mark.parametrize("platform", PLATFORMS)
def test_input_and_its_end_reach_the_container(servers: Servers, platform: str) -> None:
    data, logins = os.urandom(1 << 20), count_logins(servers)
    command = client_command(servers, platform, "run", "--rm", "-i", "busybox", "sh", "-c", "cat; echo end")
    assert run_command(command, data) == data + b"end\n"
    assert count_logins(servers) - logins <= 1


@pytest.mark.parametrize("platform", PLATFORMS[1:])
def test_files_are_built_deployed_copied_and_backed_up(servers: Servers, platform: str) -> None:
    def shoal(*arguments: str) -> bytes:
        return run_command(client_command(servers, platform, *arguments))

    project, content = servers.laptop.directory / platform, os.urandom(1 << 20)
    project.mkdir()
    (project / "data").write_bytes(content)
    (project / "Dockerfile").write_text('FROM busybox\nCOPY data /\nSTOPSIGNAL SIGKILL\nCMD ["sleep", "infinity"]\n')
    (project / "compose.yaml").write_text("services: {app: {build: .}}\n")
    shoal("up", "-f", f"{platform}/compose.yaml", "--wait")
    shoal("cp", f"{platform}_app.1:/data", f"{platform}/copy")
    assert (project / "copy").read_bytes() == content
    assert shoal("exec", "-t", f"{platform}_app.1", "echo", "terminal") == b"terminal\r\n"
    shoal("cluster", "backup", "--unencrypted", f"{platform}/backup")
    assert (project / "backup").stat().st_size


def test_ctrl_c_reaches_the_container_and_leaves_ssh_running(servers: Servers) -> None:
    script = "trap 'echo interrupted; exit 7' INT; echo ready; while :; do sleep 0.1; done"
    client = [sys.executable, "-m", "shoal", "-H", server_url(servers), "run", "--rm", "busybox", "sh", "-c", script]
    with running(servers.laptop.command("sh", "-c", 'trap : INT; "$@"; echo "exit $?"', "sh", *client)) as process:
        assert process.stdout.readline() == "ready\n"
        os.killpg(process.pid, signal.SIGINT)
        assert process.stdout.read() == "interrupted\nexit 7\n"


@pytest.mark.parametrize("platform", ["linux", "win32"])
def test_port_is_forwarded(servers: Servers, platform: str) -> None:
    name = f"web-{platform}"
    servers.hosts[0].docker("run", "-d", "--name", name, "busybox", "httpd", "-f", "-p", "80", "-h", "/etc")
    with running(client_command(servers, platform, "port-forward", name, ":80")) as process:
        url = f"http://{process.stdout.readline().split()[1]}/hosts"
        assert "localhost" in servers.lab.outside("curl", "-sSf", "--noproxy", "*", url)


def test_dashboard_proxy_reaches_the_daemon(servers: Servers) -> None:
    script = f"""
import asyncio
from cli.dashboard.proxy import open_daemon_proxy
from cli.endpoint import parse_daemon_address
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

async def main():
    async with open_daemon_proxy(parse_daemon_address({server_url(servers)!r})) as proxy:
        app = web.Application()
        app.router.add_get("/_ping", proxy.forward)
        async with TestClient(TestServer(app)) as client:
            for response in await asyncio.gather(*(client.get("/_ping") for _ in range(2))):
                print(await response.text())

asyncio.run(main())
"""
    assert run_command(servers.laptop.command(sys.executable, "-c", script)) == b"OK\nOK\n"


@pytest.mark.parametrize("path", ["", "/run/shoal/shoal.sock"])
def test_docker_cli_works_against_a_server_without_docker(servers: Servers, path: str) -> None:
    docker = servers.laptop.command("docker", "-H", server_url(servers) + path, "run", "--rm", "-i", "busybox", "cat")
    assert run_command(docker, b"hello") == b"hello"


def test_context_skips_an_address_that_does_not_respond(servers: Servers) -> None:
    laptop, url = servers.laptop, server_url(servers)
    laptop.shoal("context", "create", "prod", "--docker", f"host={url}:2222,host={url}")
    first, second = (laptop.shoal("--context", "prod", "node", "ls") for _ in range(2))
    assert "connection was refused" in first
    assert first.endswith(f"Using {url}\n{second}")


def test_user_without_access_to_the_socket_gets_the_servers_error(servers: Servers) -> None:
    result = servers.laptop.try_shoal("-H", server_url(servers, "guest"), "ps")
    assert result.returncode == 1
    assert "permission denied while connecting to unix://" in result.stdout


@pytest.mark.parametrize("forced_command", ["eval $SSH_ORIGINAL_COMMAND", "shoal system dial-stdio"])
def test_login_may_print_text_and_force_a_command(servers: Servers, forced_command: str) -> None:
    keys = servers.hosts[0].root / "etc/lab-ssh/authorized_keys"
    original = keys.read_text()
    keys.write_text(f'command="echo Welcome; printf unfinished; {forced_command}" {original}')
    try:
        assert (
            run_command(client_command(servers, "win32", "run", "--rm", "-i", "busybox", "cat"), b"hello") == b"hello"
        )
    finally:
        keys.write_text(original)
