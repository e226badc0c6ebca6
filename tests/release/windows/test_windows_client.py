"""Runs the client on Windows Python under Wine, against a bare lab host with a real sshd."""

import os
import shutil
import subprocess
from collections.abc import Iterator

import pytest

from examples.lab.host import REPO
from tests.harness.images import BUSYBOX
from tests.harness.servers import Servers, bare_servers
from tests.release.windows.wine import WindowsLaptop

DOCKERFILE = """\
FROM scratch
COPY busybox /bin/
RUN ["/bin/busybox", "--install", "-s", "/bin"]
STOPSIGNAL SIGKILL
CMD ["httpd", "-f", "-h", "/site"]
"""
COMPOSE_FILE = r"""
services:
  web:
    build: .
    volumes:
      - /etc/debian_version:/version:ro
      - ./site:/site:ro
      - .\site\nested:/backslashes:ro
      - C:\My Projects\shop\site\nested\page:/drive:ro
      - ./state/data:/data
"""


@pytest.fixture(scope="module")
def servers() -> Iterator[Servers]:
    with bare_servers(1) as servers:
        yield servers


@pytest.fixture(scope="module")
def windows(servers: Servers) -> WindowsLaptop:
    """A laptop that has created a cluster and deployed a project with CRLF line endings, with one login each."""
    windows = WindowsLaptop(servers.laptop)
    windows.install()
    windows.shoal("cluster", "create", "--yes", servers.address(servers.hosts[0]))
    assert servers.count_logins() == [1]

    (windows.project / "site/nested").mkdir(parents=True)
    shutil.copy(BUSYBOX, windows.project)
    for name, text in {"Dockerfile": DOCKERFILE, "compose.yaml": COMPOSE_FILE, "site/nested/page": "hello\n"}.items():
        (windows.project / name).write_text(text, newline="\r\n")
    windows.shoal("up", "--wait")
    assert servers.count_logins() == [2]
    return windows


def test_server_paths_and_project_paths_are_mounted(servers: Servers, windows: WindowsLaptop) -> None:
    output = windows.shoal("exec", "shop_web.1", "cat", "/site/nested/page", "/backslashes/page", "/drive", "/version")
    assert output == b"hello\r\n" * 3 + (servers.hosts[0].root / "etc/debian_version").read_bytes()


def test_binary_input_and_its_end_reach_the_container(windows: WindowsLaptop) -> None:
    data = os.urandom(5 << 20)
    assert (
        windows.shoal("exec", "-i", "shop_web.1", "sh", "-c", "tee /data/file; echo end", stdin=data) == data + b"end\n"
    )
    windows.shoal("cp", "shop_web.1:/data/file", r"C:\My Projects\shop\copy")
    assert (windows.project / "copy").read_bytes() == data


def test_forwarded_connections_share_one_login(servers: Servers, windows: WindowsLaptop) -> None:
    [logins] = servers.count_logins()
    command = windows.shoal_command("port-forward", "web", ":80")
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as process:
        try:
            urls = [f"http://{process.stdout.readline().split()[1]}/nested/page"] * 25
            output = servers.lab.outside("curl", "-sSf", "--noproxy", "*", "--parallel", "--parallel-immediate", *urls)
        finally:
            process.terminate()
    assert output.count("hello") == 25
    assert servers.count_logins() == [logins + 1]


def test_user_connects_over_tcp(windows: WindowsLaptop) -> None:
    windows.shoal("cluster", "api", "enable")
    windows.shoal("user", "create", "viewer", "--role", "view")
    windows.shoal("context", "import", "viewer", "viewer.dockercontext")
    assert b"shop_web" in windows.shoal("--context", "viewer", "service", "ls")


def test_script_of_the_workflow_passes(windows: WindowsLaptop) -> None:
    assert b"The client works on win32" in windows.run_python(REPO / "packaging/check-client")
