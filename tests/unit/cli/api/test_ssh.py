"""Tests SSH addresses, ssh command lines and error messages. A script stands in for ssh."""

import os
import shlex
from pathlib import Path

import pytest

from cli.api import ssh, ssh_login
from cli.api.client import DaemonClient
from cli.api.errors import CliError, ConnectError
from cli.api.ssh import SshDestination, build_ssh_command, parse_ssh_destination
from cli.endpoint import parse_daemon_address
from common.masking import mask_credentials

SERVER = SshDestination("node1", "root", 2222)


@pytest.fixture(autouse=True)
def fake_ssh(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(ssh_login, "_logins", {})
    script = tmp_path / "ssh"
    script.touch(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    return script


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("node1", SshDestination("node1")),
        ("ssh://root@node1:2222/", SERVER),
        ("me@example.com@10.0.0.1", SshDestination("10.0.0.1", "me@example.com")),
        ("root@[2001:db8::1]:22", SshDestination("2001:db8::1", "root", 22)),
    ],
)
def test_destinations_are_parsed_and_formatted(text: str, expected: SshDestination) -> None:
    assert parse_ssh_destination(text) == expected == parse_ssh_destination(expected.url)


@pytest.mark.parametrize(
    "text", ["", "root@", "-v", "-l@h", "h:0", "h:70000", "h:ssh", "a b", "h;b", "tcp://h", "u:hush@h"]
)
def test_invalid_destinations_are_rejected(text: str) -> None:
    with pytest.raises(CliError, match="SSH address") as error:
        parse_ssh_destination(text)
    assert "hush" not in error.value.message


def test_remote_arguments_are_quoted_for_the_servers_shell() -> None:
    arguments = ["echo", "two words", "$HOME", "it's"]
    *_, separator, host, remote_command = build_ssh_command(SERVER, arguments)
    assert (separator, host, shlex.split(remote_command)) == ("--", "node1", arguments)


def test_logins_are_shared_only_through_a_private_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ssh, "_MAX_CONTROL_DIR_LENGTH", 1000)
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    assert f"-oControlPath={tmp_path}/" in " ".join(build_ssh_command(SERVER, ["true"]))
    next(tmp_path.glob("shoal-ssh-*")).chmod(0o777)
    assert f"-oControlPath={tmp_path}/" not in " ".join(build_ssh_command(SERVER, ["true"]))


@pytest.mark.parametrize(
    ("code", "output", "expected"),
    [
        (255, "ssh: connect to host node1 port 2222: Connection timed out", "the host is unreachable"),
        (255, "root@node1: Permission denied (publickey).", "rejected the login"),
        (255, "Received disconnect: 2: Too many authentication failures", "IdentitiesOnly yes"),
        (255, "Host key verification failed.", "Run `ssh -l root -p 2222 node1` once"),
        (255, "REMOTE HOST IDENTIFICATION HAS CHANGED!\nHost key verification failed.", "ssh-keygen -R '[node1]:2222'"),
        (255, "Bad configuration option: x", "Bad configuration option: x. Check that"),
        (127, "sh: 1: shoal: not found", "`shoal` is not installed on root@node1:2222"),
        (127, "shoal: No such file or directory", "removed its Python, repair it with `shoal cluster upgrade root@"),
        (1, "Traceback (most recent call last):\nImportError: x", "(ImportError: x): repair it"),
        (1, "Is shoald running?", "on root@node1:2222: Is shoald running?"),
    ],
)
def test_failures_are_reported_with_the_next_step(fake_ssh: Path, code: int, output: str, expected: str) -> None:
    fake_ssh.write_text(f"#!/bin/sh\necho {shlex.quote(output)} >&2\nexit {code}\n")
    with pytest.raises(ConnectError) as error:
        DaemonClient(parse_daemon_address(SERVER.url)).post("/build", "x" * (1 << 20))
    assert expected in error.value.message


def test_server_without_the_relay_runs_dial_stdio_for_the_selected_socket(fake_ssh: Path) -> None:
    respond = (
        r"""printf 'Welcome\nno newlineHTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n"%s"' $((${#last} + 2)) "$last" """
    )
    fake_ssh.write_text(f"#!/bin/sh\nfor last; do :; done\n{respond}\nread request\n")
    client = DaemonClient(parse_daemon_address("ssh://node1/run/other.sock"))
    assert client.get("/_ping") == "shoal --host unix:///run/other.sock system dial-stdio"


def test_host_alias_is_resolved_for_display(fake_ssh: Path) -> None:
    fake_ssh.write_text("#!/bin/sh\nprintf 'user root\\nhostname 203.0.113.1\\n'\n")
    assert DaemonClient(parse_daemon_address("ssh://prod")).host == "203.0.113.1"


def test_login_name_is_not_masked_in_messages() -> None:
    assert mask_credentials("use ssh://root@a or ssh://u:hush@b") == "use ssh://root@a or ssh://***@b"


def test_usage_text_mentions_brackets_and_survives_masking() -> None:
    with pytest.raises(CliError, match="in brackets") as error:
        parse_ssh_destination("root@fd77::102")
    assert mask_credentials(error.value.message) == error.value.message
