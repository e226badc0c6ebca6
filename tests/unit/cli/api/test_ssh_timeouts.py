"""Tests that the user's ssh timeouts and jump hosts apply. The real ssh evaluates the configuration, and connects nowhere."""

import os
import shutil
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from cli.api.ssh import SshDestination, build_ssh_command, read_login_allowance
from cli.api.ssh_login import close_login, open_stream

SERVER = SshDestination("server")
REAL_SSH = shutil.which("ssh")

pytestmark = pytest.mark.skipif(not REAL_SSH, reason="needs ssh")


@pytest.fixture
def config(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return the configuration file of an ssh that runs its remote command on this machine."""
    (tmp_path / "ssh").write_text(
        "#!/bin/sh\n"
        f'case $1 in -G) exec {REAL_SSH} -F {tmp_path}/config "$@" ;; -O) exit ;; esac\n'
        'for last; do :; done\neval "exec $last"\n'
    )
    (tmp_path / "ssh").chmod(0o755)
    (tmp_path / "python3").symlink_to(sys.executable)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    return tmp_path / "config"


@pytest.mark.parametrize(
    ("settings", "expected", "allowance"),
    [
        ("", ("10", "5", "4"), 0),
        ("ProxyJump none", ("10", "5", "4"), 0),
        ("Host other\nConnectTimeout 60", ("10", "5", "4"), 0),
        ("ConnectTimeout 60", ("60", "5", "4"), 60),
        ("ConnectTimeout 0", ("0", "5", "4"), 120),
        ("ProxyJump bastion", ("none", "5", "4"), 120),
        ("ProxyCommand tunnel %h", ("none", "5", "4"), 120),
        ("ProxyJump bastion\nConnectTimeout 5m", ("300", "5", "4"), 300),
        ("ServerAliveInterval 60", ("10", "60", "3"), 0),
        ("BatchMode yes", ("10", "5", "4"), 0),
        ("BatchMode yes\nServerAliveInterval 300", ("10", "300", "3"), 0),
        ("ServerAliveCountMax 100", ("10", "5", "100"), 0),
    ],
)
def test_defaults_fill_in_only_what_the_user_has_not_set(
    config: Path, settings: str, expected: tuple[str, ...], allowance: int
) -> None:
    config.write_text(settings + "\n")
    ssh, *arguments = build_ssh_command(SERVER, ["true"])
    output = subprocess.run([ssh, "-G", *arguments], capture_output=True, text=True, check=True).stdout
    effective = dict(line.split(" ", 1) for line in output.splitlines())
    names = ("connecttimeout", "serveraliveinterval", "serveralivecountmax")
    assert tuple(effective[name] for name in names) == expected
    assert read_login_allowance(SERVER) == allowance


def test_login_through_a_jump_host_outlasts_the_callers_deadline(config: Path) -> None:
    config.write_text("ProxyJump bastion\n")
    try:
        with closing(open_stream(SERVER, ["echo", "in"], timeout=0)) as stream:
            assert stream.sock.recv(2) == b"in"
    finally:
        close_login(SERVER)
