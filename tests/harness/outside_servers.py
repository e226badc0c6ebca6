"""Runs Debian's builds of the servers that a cluster signs in to, on the loopback interface of a daemon's network namespace."""

import os
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from tests.harness.daemon import Daemon
from tests.harness.machine import run
from tests.harness.ports import free_port
from tests.harness.servers import SSHD_FILES
from tests.harness.wait import until

SSH_USER = "remote"
# The mounts are private, so the machine gets neither the users nor the programs. $1 is the server's directory, $2 has the packages.
_SSHD_SCRIPT = r"""
mount -t overlay overlay -o "ro,lowerdir=/usr:$2/usr" /usr
mount -t tmpfs run /run
mkdir /run/sshd
mount --bind "$1/passwd" /etc/passwd
exec /usr/sbin/sshd -D -e -f "$1/sshd_config"
"""
_SSHD_CONFIG = """\
ListenAddress 127.0.0.1:{port}
HostKey {directory}/host_key
AuthorizedKeysFile {directory}/authorized_keys
AuthenticationMethods publickey
UsePAM no
StrictModes no
KexAlgorithms curve25519-sha256
Subsystem sftp internal-sftp
"""


@contextmanager
def listening_server(shoald: Daemon, port: int, command: Sequence[str | Path]) -> Iterator[None]:
    """Run the command until the block exits. Its PID namespace also ends its children."""
    isolated = shoald.inside("unshare", "--mount", "--pid", "--kill-child", *map(str, command))

    def is_listening() -> bool:
        return bool(run(*shoald.inside("ss", "-Hltn", f"sport = {port}")))

    with subprocess.Popen(isolated, stdin=subprocess.DEVNULL) as process:
        try:
            until(lambda: process.poll() is not None or is_listening(), f"the server listens on port {port}")
            assert process.poll() is None, "the server has exited"
            yield
        finally:
            process.kill()
            until(lambda: not is_listening(), f"port {port} is closed")


def generate_ssh_key(file: Path) -> Path:
    """Write a private key to `file`, and the public one to `file`.pub."""
    file.unlink(missing_ok=True)
    run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(file))
    return file


class SshServer:
    """Controls an OpenSSH server with SFTP. Its one user has the permissions of the test."""

    def __init__(self, shoald: Daemon, directory: Path) -> None:
        assert SSHD_FILES.exists(), "the OpenSSH server is missing: run packaging/setup"
        self._shoald = shoald
        self._directory = directory
        self.port = free_port()

        directory.mkdir()
        users = f"sshd:*:65534:65534::/:/bin/false\n{SSH_USER}:*:{os.getuid()}:{os.getgid()}::{directory}:/bin/sh\n"
        (directory / "passwd").write_text(users)
        (directory / "sshd_config").write_text(_SSHD_CONFIG.format(port=self.port, directory=directory))
        self.replace_host_key()

    @property
    def known_hosts_line(self) -> str:
        return f"[127.0.0.1]:{self.port} {(self._directory / 'host_key.pub').read_text()}"

    def replace_host_key(self) -> None:
        generate_ssh_key(self._directory / "host_key")

    def authorize_only(self, key: Path) -> None:
        (self._directory / "authorized_keys").write_text(key.with_suffix(".pub").read_text())

    @contextmanager
    def running(self) -> Iterator[None]:
        with listening_server(self._shoald, self.port, ("sh", "-ec", _SSHD_SCRIPT, "sh", self._directory, SSHD_FILES)):
            yield
