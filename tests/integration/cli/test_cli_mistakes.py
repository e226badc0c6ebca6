"""Common mistakes are prevented or explained, and commands accept the names that other commands print."""

import os
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from socketserver import BaseRequestHandler, ThreadingTCPServer
from typing import NamedTuple

import pytest

from examples.lab.processes import load_factor
from tests.harness.daemon import Daemon, daemon
from tests.harness.images import busybox_archive
from tests.harness.wait import until

pytestmark = pytest.mark.long

COMPOSE_FILE = """
x-base: &base {image: busybox, pull_policy: never, stop_signal: SIGKILL, command: sh -c 'echo started; sleep 100000'}
services:
  web: {<<: *base, volumes: ["data:/data"]}
  laravel.test: {<<: *base, volumes: ["cache:/cache"]}
volumes: {data: {}, cache: {}}
"""


class Shell(NamedTuple):
    """Runs command lines in a project's directory. Their output includes standard error."""

    node: Daemon
    directory: Path

    def run(self, line: str, *, exit_code: int = 0, typed: str | None = None) -> str:
        """With `typed`, the line runs on a terminal that receives this input."""
        path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        result = subprocess.run(
            ["sh", "-c", line] if typed is None else ["script", "-qec", line, "/dev/null"],
            cwd=self.directory,
            env={**os.environ, "PATH": path, "SHOAL_HOST": self.node.url, "HOME": str(self.directory.parent)},
            input=typed or "",
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=120 * load_factor(),
            check=False,
        )
        assert result.returncode == exit_code, f"{line}: {result.stdout}"
        return result.stdout

    def volumes(self) -> set[str]:
        return {volume["Name"] for volume in self.node.call_api("/volumes")["Volumes"] or ()}

    def deploy(self) -> None:
        self.run("shoal up -d")
        until(lambda: len(self.node.call_api("/shoal/v1/cluster/volumes")) == 2, "the manager knows the volumes")


@pytest.fixture(scope="module")
def node() -> Iterator[Daemon]:
    with daemon() as started:
        started.docker("load", "-i", str(busybox_archive()))
        yield started


@pytest.fixture
def shell(node: Daemon, tmp_path: Path) -> Iterator[Shell]:
    created = Shell(node, tmp_path / "shop")
    created.directory.mkdir()
    (created.directory / "compose.yaml").write_text(COMPOSE_FILE)
    yield created
    node.shoal("down", "-v", "-p", "shop")
    for volume in created.volumes():  # those of a stack that was already removed
        node.shoal("volume", "rm", "--cluster", volume)
    until(lambda: not created.volumes() and not node.call_api("/shoal/v1/cluster/volumes"), "the volumes are removed")


@contextmanager
def remote_address(node: Daemon) -> Iterator[str]:
    """Relay a loopback port to the daemon's socket, and yield its URL."""

    def copy(source: socket.socket, destination: socket.socket) -> None:
        with suppress(OSError):
            while data := source.recv(65536):
                destination.sendall(data)
            destination.shutdown(socket.SHUT_WR)

    class Relay(BaseRequestHandler):
        def handle(self) -> None:
            with socket.socket(socket.AF_UNIX) as upstream:
                upstream.connect(node.url.removeprefix("unix://"))
                responses = threading.Thread(target=copy, args=(upstream, self.request))
                responses.start()
                copy(self.request, upstream)
                responses.join()

    with ThreadingTCPServer(("127.0.0.1", 0), Relay) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield f"tcp://127.0.0.1:{server.server_address[1]}"
        finally:
            server.shutdown()


def test_down_asks_before_it_deletes_remote_volumes(shell: Shell) -> None:
    shell.deploy()
    with remote_address(shell.node) as url:
        down = f"shoal -H {url} down -v"
        assert "  shop_cache\n  shop_data\n" in shell.run(down, typed="n\n", exit_code=1)
        assert len(shell.node.call_api("/services")) == 2
        assert shell.volumes() == {"shop_cache", "shop_data"}

        output = shell.run(f"{down} web", typed="y\n")
        assert "  shop_data\n" in output
        assert "shop_cache" not in output
        until(lambda: shell.volumes() == {"shop_cache"}, "the service's volume is removed")

        assert "[y/N]" not in shell.run(down)
        until(lambda: not shell.volumes(), "a script needs no confirmation")


def test_unusable_target_is_rejected_and_a_repeated_add_keeps_the_key(shell: Shell) -> None:
    assert "write s3:https://" in shell.run("shoal volume target add nas https://s3.invalid/backups", exit_code=1)
    add = "shoal volume target add nas $PWD/disk/backups > nas.key"
    assert "was not added" in shell.run(f"touch disk; {add}", exit_code=1)

    shell.run(f"rm disk; {add}")
    assert "already exists" in shell.run(add, exit_code=1)
    assert shell.run("shoal volume target key nas") == shell.run("cat nas.key")
    shell.run("restic --no-cache -r disk/backups --password-file nas.key cat config")


def test_unverified_target_can_be_corrected_before_its_repository_exists(shell: Shell) -> None:
    assert "cannot use" in shell.run("touch disk; shoal volume target add --no-verify later $PWD/disk/backups")
    shell.run("rm disk; shoal volume target update later -e SECRET=corrected")
    assert "does not exist" in shell.run("shoal volume target update later --repository $PWD/typo", exit_code=1)


def test_volume_commands_accept_short_names(shell: Shell) -> None:
    shell.deploy()
    assert "volume shop_data" in shell.run("shoal volume backup data --to $PWD/backups")
    assert "shop_data" in shell.run("shoal volume snapshots $PWD/backups data --format '{{.Volume}}' 2>/dev/null")
    assert "shop_web" in shell.run("shoal who-uses data")
    assert "shop_data" in shell.run("shoal volume inspect data", typed="")
    assert "Did you mean shop_data?" in shell.run("cd /; shoal volume ack data", exit_code=1)

    shell.run("shoal down")
    assert "Did you mean shop_data?" in shell.run("shoal volume rm data", exit_code=1)
    shell.run("shoal volume rm data", typed="n\n", exit_code=1)
    shell.run("shoal volume create data; shoal volume rm data", typed="y\n")
    assert shell.volumes() == {"shop_cache", "shop_data"}

    def is_listed(name: str) -> bool:
        return any(volume["Name"] == name for volume in shell.node.call_api("/shoal/v1/cluster/volumes"))

    until(lambda: not is_listed("data"), "the exact name is free")
    assert "Remove volume shop_data?" in shell.run("shoal volume rm --cluster data", typed="y\n")
    until(lambda: not is_listed("shop_data"), "the volume exists only in its backup")
    shell.run("shoal volume restore data --from $PWD/backups --to restored")
    shell.run("shoal volume rm restored")


def test_service_commands_accept_printed_names(shell: Shell) -> None:
    shell.deploy()
    for command in ("exec web.1", "compose exec shop_web"):
        shell.run(f"shoal {command} test -d /data")
    shell.run("cd /; shoal exec -p shop laravel.test test -d /cache && shoal service ps shop_laravel.test")
    until(lambda: shell.run("cd /; shoal logs -p shop").count("started") == 2, "both services have logged")
    assert shell.run("cd /; shoal logs -p shop web").count("started") == 1

    shell.run("shoal exec web test -t 1", typed="")
    shell.run("shoal exec -T web test -t 1", typed="", exit_code=1)
    assert "Did you mean shop_web?" in shell.run("shoal service rm web", exit_code=1)


@pytest.mark.parametrize(
    ("setting", "hint"),
    [
        ("x-shoal: {web: 'a.test, b.test'}", '["a.test", "b.test"]'),
        ("x-shoal: {copies: 2}", "volumes.NAME.x-shoal"),
        ("secrets: [key]}}\nsecrets: {key: {environment: KEY", "give its variable or file a value"),
    ],
)
def test_compose_mistake_names_its_fix(shell: Shell, setting: str, hint: str) -> None:
    content = "services: {web: {image: busybox, pull_policy: never, " + setting + "}}"
    (shell.directory / "compose.yaml").write_text(content)
    assert hint in shell.run("KEY= shoal plan", exit_code=15)
