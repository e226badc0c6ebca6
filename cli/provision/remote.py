"""Logs in to hosts, and runs the operations of host.sh on them as root."""

from __future__ import annotations

import shlex
import socket
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path

from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.api.relay import start_daemon_thread
from cli.api.ssh import (
    SSH_FAILURE_EXIT_CODE,
    SshDestination,
    describe_ssh_failure,
    resolve_ssh_hostname,
)
from cli.api.ssh_login import close_login, open_stream, retry_relay
from cli.endpoint import parse_daemon_address
from cli.provision.findings import Finding
from cli.provision.progress import Report, map_concurrently
from cli.show.prompt import is_interactive

INSTALL_LOG = "/var/log/shoal-install.log"
API_TIMEOUT = 180.0  # seconds without a response
_HOST_SCRIPT = Path(__file__).with_name("host.sh")
_LOGIN_SCRIPT = 'echo; echo "login $(id -u) $(id -un) ${SSH_CONNECTION:-}"'  # shell profiles may print other lines


class RemoteCommandError(CliError):
    """A command ran on the host and failed. The message is its error output."""


@dataclass(frozen=True)
class RemoteHost:
    """A host that accepted an SSH login. `server_address` is the host's own address at which the login arrived."""

    destination: SshDestination
    user: str
    is_root: bool
    server_address: str

    @property
    def name(self) -> str:
        return str(self.destination)

    @property
    def daemon(self) -> DaemonClient:
        """A client that has the login user's permissions, like the saved context."""
        return DaemonClient(parse_daemon_address(self.destination.url), timeout=API_TIMEOUT)

    def run(self, *operation: str, on_line: Callable[[str], None] | None = None) -> str:
        """Call a function of host.sh as root, and return its output. Raises CliError."""
        script = f"{_HOST_SCRIPT.read_text(encoding='utf-8')}\n{shlex.join(operation)} </dev/null\n"
        return run_over_ssh(self.destination, self.as_root("sh", "-s"), script.encode(), on_line)

    def run_step(self, *operation: str, report: Report) -> None:
        """Call a function of host.sh that must finish even if the connection is lost. Raises CliError."""

        def report_status(line: str) -> None:
            if line.startswith("status="):
                report(line.removeprefix("status="))

        try:
            self.run("run_step", *operation, on_line=report_status)
        except RemoteCommandError as error:
            output = "".join(f"\n    {line}" for line in error.message.splitlines())
            raise RemoteCommandError(f"the installation failed. {INSTALL_LOG} ends with:{output}") from None
        retry_relay(self.destination)

    def upload(self, data: bytes, path: str) -> None:
        """Write a file that only root can change, creating its directory. Raises CliError."""
        script = 'umask 022; mkdir -p "${1%/*}" && cat >"$1"'
        run_over_ssh(self.destination, self.as_root("sh", "-c", script, "sh", path), data)

    def measure_clock(self) -> tuple[float, float]:
        """Return the lower and upper bound of the seconds by which the host's clock is ahead of this machine's."""
        before = time.time()
        seconds = int(run_over_ssh(self.destination, ["date", "+%s"]).split()[-1])
        return seconds - time.time(), seconds + 1 - before

    def resolve_dialed_addresses(self) -> list[str]:
        """Return the addresses that ssh connects to. Behind NAT, they are not addresses of the host's interfaces."""
        try:
            found = socket.getaddrinfo(resolve_ssh_hostname(self.destination), None, type=socket.SOCK_STREAM)
        except (OSError, UnicodeError):  # only a jump host can resolve the name
            return []
        return [str(address[0]) for *_, address in found]

    def as_root(self, *command: str) -> list[str]:
        return [*command] if self.is_root else ["sudo", "-n", "--", *command]


def log_in(destinations: Sequence[SshDestination]) -> tuple[list[RemoteHost], list[Finding]]:
    """Return the hosts on which this user can act as root, and an error for each of the others."""

    def try_host(destination: SshDestination) -> RemoteHost | Finding:
        try:
            host = _log_in(destination)
        except RemoteCommandError as error:
            return Finding(str(destination), f"cannot run a shell command: {error.message}")
        except CliError as error:
            return Finding("", error.message)
        return _check_sudo(host) or host

    # On a terminal, ssh may ask about a host key or for a password, and concurrent prompts would interleave.
    results = [*map(try_host, destinations)] if is_interactive() else map_concurrently(try_host, destinations)
    return [r for r in results if isinstance(r, RemoteHost)], [r for r in results if isinstance(r, Finding)]


def _log_in(destination: SshDestination) -> RemoteHost:
    output = run_over_ssh(destination, ["sh", "-c", _LOGIN_SCRIPT])
    for line in reversed(output.splitlines()):
        match line.split():
            case ["login", uid, user, *connection]:
                return RemoteHost(destination, user, uid == "0", connection[2] if len(connection) == 4 else "")
    raise RemoteCommandError(output.strip() or "the login has no shell")


def _check_sudo(host: RemoteHost) -> Finding | None:
    try:
        host.run("true")
    except RemoteCommandError as error:
        return Finding(
            host.name,
            f"user {host.user} cannot use sudo without a password ({error.message.splitlines()[-1]}): log in as root, or "
            f"install sudo and add `{host.user} ALL=(ALL) NOPASSWD: ALL` to a file in /etc/sudoers.d",
        )
    except CliError as error:
        return Finding("", error.message)
    return None


def run_over_ssh(
    destination: SshDestination,
    command: Sequence[str],
    stdin: bytes = b"",
    on_line: Callable[[str], None] | None = None,
) -> str:
    """Run a command as the login user and return its output. Raises RemoteCommandError, or CliError if ssh fails."""
    lines = []
    with closing(open_stream(destination, command)) as stream:
        start_daemon_thread(_send_input, stream.sock, stdin)
        for line in _read_lines(stream.sock):
            lines.append(line)
            if on_line:
                on_line(line)
        exit_code, errors = stream.wait()

    if exit_code == SSH_FAILURE_EXIT_CODE:
        raise CliError(describe_ssh_failure(destination, errors))
    if exit_code:
        raise RemoteCommandError(errors or "\n".join(lines).strip() or f"exit code {exit_code}")
    return "\n".join(lines)


def _send_input(sock: socket.socket, data: bytes) -> None:
    with suppress(OSError):  # the command's result has the cause
        sock.sendall(data)
        sock.shutdown(socket.SHUT_WR)


def _read_lines(sock: socket.socket) -> Iterator[str]:
    with suppress(OSError), sock.makefile("rb") as output:
        for line in output:
            yield line.decode(errors="replace").rstrip("\r\n")


def refresh_login_groups(destination: SshDestination) -> None:
    """Log in again if the user has joined a group since the login. Raises CliError."""
    output = run_over_ssh(destination, ["sh", "-c", 'echo; id -G; id -G "$(id -un)"'])
    *_, active, configured = output.splitlines()
    if not set(configured.split()) <= set(active.split()):
        close_login(destination)
