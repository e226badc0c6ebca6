"""Tests streams that share a login. The real relay runs on this machine, behind a script that stands in for ssh."""

import ast
import os
import socket
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from pathlib import Path

import pytest

from cli.api import relay
from cli.api.address import Endpoint
from cli.api.client import DaemonClient
from cli.api.errors import ApiError, CliError
from cli.api.ssh import SshDestination
from cli.api.ssh_login import close_login, open_stream, retry_relay
from cli.provision.remote import RemoteCommandError, run_over_ssh

SERVER = SshDestination("server")
SSH_SCRIPT = """\
#!/bin/sh
case $1 in -O | -G) exit ;; esac
echo login >>"${0%/*}/logins"
printf 'Welcome\\nno newline'
for last; do :; done
eval "exec $last"
"""


@pytest.fixture(autouse=True)
def logins(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    (tmp_path / "ssh").write_text(SSH_SCRIPT)
    (tmp_path / "ssh").chmod(0o755)
    (tmp_path / "python3").symlink_to(sys.executable)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.delenv("SHOAL_HOST", raising=False)
    monkeypatch.delenv("DOCKER_HOST", raising=False)
    yield tmp_path / "logins"
    close_login(SERVER)


@pytest.fixture
def listener(tmp_path: Path) -> Iterator[socket.socket]:
    with socket.create_server(str(tmp_path / "s"), family=socket.AF_UNIX) as server:
        yield server


def test_concurrent_streams_share_one_login(logins: Path) -> None:
    texts = [os.urandom(size).hex() for size in (*range(40), 2 * relay.WINDOW_SIZE)]
    with ThreadPoolExecutor(len(texts)) as pool:
        assert list(pool.map(lambda text: run_over_ssh(SERVER, ["cat"], text.encode()), texts)) == texts
    assert logins.read_text() == "login\n"


def test_unread_stream_stops_its_sender_but_no_other_stream() -> None:
    sent = 0
    with closing(open_stream(SERVER, ["cat"])) as stream:
        stream.sock.setblocking(False)
        for _ in range(100):
            with suppress(BlockingIOError):
                sent += stream.sock.send(bytes(relay.WINDOW_SIZE))
            assert run_over_ssh(SERVER, ["echo", "other"]) == "other"
        assert sent < 3 * relay.WINDOW_SIZE

        stream.sock.setblocking(True)
        stream.sock.shutdown(socket.SHUT_WR)
        with stream.sock.makefile("rb") as output:
            assert len(output.read()) == sent


@pytest.mark.parametrize("client_ends_first", [True, False])
def test_each_direction_ends_separately(listener: socket.socket, client_ends_first: bool) -> None:
    stream = open_stream(SERVER, ["false"], socket_path=listener.getsockname())
    with closing(stream), listener.accept()[0] as daemon:
        first, second = (stream.sock, daemon) if client_ends_first else (daemon, stream.sock)
        first.shutdown(socket.SHUT_WR)
        assert second.recv(1) == b""
        second.sendall(b"x")
        assert first.recv(1) == b"x"


def test_closing_a_stream_closes_the_daemons_connection(listener: socket.socket) -> None:
    open_stream(SERVER, ["false"], socket_path=listener.getsockname()).close()
    with listener.accept()[0] as daemon, pytest.raises(BrokenPipeError):
        daemon.sendall(bytes(50 * relay.WINDOW_SIZE))


def test_rejected_upload_stops_with_the_daemons_error() -> None:
    endpoint = Endpoint(SERVER.url, ssh=SERVER, relay_command=("printf", r"HTTP/1.1 400 Bad\r\n\r\nrejected"))
    with pytest.raises(ApiError, match="rejected"):
        DaemonClient(endpoint).stream("POST", "/build", body=iter(lambda: bytes(1 << 16), None))


@pytest.mark.parametrize(
    ("command", "message"), [(["sh", "-c", "echo full >&2; exit 3"], "^full$"), (["/missing"], "No such file")]
)
def test_failed_command_reports_its_error_output(command: list[str], message: str) -> None:
    with pytest.raises(RemoteCommandError, match=message):
        run_over_ssh(SERVER, command, bytes(2 * relay.WINDOW_SIZE))


def test_lost_login_fails_its_streams_and_is_replaced() -> None:
    with pytest.raises(CliError, match="cannot connect to server with ssh"):
        run_over_ssh(SERVER, ["sh", "-c", "kill -KILL $PPID"])
    assert run_over_ssh(SERVER, ["echo", "again"]) == "again"


def test_server_without_python_runs_commands_until_it_has_one(tmp_path: Path) -> None:
    python = tmp_path / "python3"
    python.rename(tmp_path / "later")
    python.symlink_to("/bin/false")
    assert run_over_ssh(SERVER, ["cat"], b"\ninput").splitlines() == ["Welcome", "no newline", "input"]

    (tmp_path / "later").rename(python)
    retry_relay(SERVER)
    assert run_over_ssh(SERVER, ["cat"], b"input") == "input"


def test_relay_needs_only_the_standard_library_and_syntax_of_rhel_9() -> None:
    tree = ast.parse(Path(relay.__file__).read_text(), feature_version=(3, 9))
    modules = {node.module for node in ast.walk(tree) if isinstance(node, ast.ImportFrom)}
    assert {module.partition(".")[0] for module in modules} <= sys.stdlib_module_names
