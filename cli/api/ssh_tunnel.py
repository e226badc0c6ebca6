"""Connects to a remote daemon by running a relay command on its server, with a local socket as ssh's input and output."""

from __future__ import annotations

import signal
import socket
import subprocess
import sys
import tempfile
from contextlib import suppress
from typing import IO

from cli.api.address import Endpoint
from cli.api.errors import ConnectError
from cli.api.socket_bridge import start_copy_from_socket, start_copy_to_socket
from cli.api.ssh import SSH_FAILURE_EXIT_CODE, build_ssh_command, describe_ssh_failure

_EXIT_TIMEOUT = 2.0  # seconds between the end of ssh's output and its exit
_COMMAND_NOT_FOUND_EXIT_CODE = 127


class SshTunnel:
    """Owns one ssh process, whose stream to the daemon is `sock`. A failed login shows up as the end of that stream."""

    def __init__(self, endpoint: Endpoint) -> None:
        assert endpoint.ssh is not None
        self._destination = endpoint.ssh
        command = build_ssh_command(endpoint.ssh, endpoint.relay_command)
        try:
            # With a pipe, reading could block for as long as a shared login or its jump host process lives.
            self._error_output = tempfile.TemporaryFile()  # noqa: SIM115
            self.sock, ssh_end = socket.socketpair()
            self._process = _start_ssh(command, ssh_end, self._error_output)
        except OSError as error:
            raise ConnectError(f"cannot run {command[0]}: {error.strerror or error}") from None

    def raise_if_failed(self) -> None:
        """Raise ConnectError if ssh or the remote command failed. Call this once the stream has ended."""
        with suppress(subprocess.TimeoutExpired):
            self._process.wait(_EXIT_TIMEOUT)
        if not self._process.returncode or self._error_output.closed:
            return
        self._error_output.seek(0)
        raise ConnectError(self._describe_failure(self._error_output.read().decode(errors="replace").strip()))

    def _describe_failure(self, output: str) -> str:
        if self._process.returncode == SSH_FAILURE_EXIT_CODE or not output:
            return describe_ssh_failure(self._destination, output)
        if self._process.returncode == _COMMAND_NOT_FOUND_EXIT_CODE:
            return (
                f"`shoal` is not installed on {self._destination}, or not on the PATH of its SSH sessions: "
                "install it with `shoal cluster create` or `shoal cluster add`, or link it into /usr/local/bin"
            )
        if "dial-stdio" in output:
            return f"Shoal on {self._destination} is too old for ssh:// addresses: run `shoal cluster upgrade {self._destination}`"
        return f"on {self._destination}: {output}"

    def close(self) -> None:
        self._error_output.close()
        self.sock.close()
        self._process.terminate()
        self._process.wait()


def _start_ssh(command: list[str], stream: socket.socket, error_output: IO[bytes]) -> subprocess.Popen[bytes]:
    """Start ssh and hand `stream` over to it. It must survive Ctrl-C, because `shoal run` forwards that to the container."""
    if sys.platform == "win32":  # a socket cannot be a standard stream there
        pipe, flags = subprocess.PIPE, subprocess.CREATE_NEW_PROCESS_GROUP
        process = subprocess.Popen(command, 0, stdin=pipe, stdout=pipe, stderr=error_output, creationflags=flags)
        assert process.stdin is not None
        assert process.stdout is not None
        start_copy_from_socket(stream.dup(), process.stdin)
        start_copy_to_socket(process.stdout, stream)
        return process
    # ssh inherits the mask. A new process group would also do, but then ssh could not prompt on the terminal.
    previous_mask = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT, signal.SIGQUIT})
    try:
        with stream:
            return subprocess.Popen(command, stdin=stream.fileno(), stdout=stream.fileno(), stderr=error_output)
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, previous_mask)
