"""Runs one ssh process with a local socket as its input and output."""

from __future__ import annotations

import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from contextlib import suppress
from typing import IO, NamedTuple

from cli.api.errors import ConnectError
from cli.api.socket_bridge import start_copy_from_socket, start_copy_to_socket
from cli.api.ssh import SSH_FAILURE_EXIT_CODE, SshDestination, build_ssh_command

_EXIT_TIMEOUT = 20.0  # seconds between the end of ssh's output and its exit


class RemoteExit(NamedTuple):
    exit_code: int
    errors: str


class SshProcess:
    """Implements `RemoteStream` with an ssh process of its own."""

    is_input_refused = False  # sending fails instead

    def __init__(self, destination: SshDestination, remote_command: Sequence[str]) -> None:
        command = build_ssh_command(destination, remote_command)
        self.sock, ssh_end = create_socket_pair()
        try:
            # With a pipe, reading could block for as long as a shared login or its jump host process lives.
            self._error_output = tempfile.TemporaryFile()  # noqa: SIM115
            self._process = _start_ssh(command, ssh_end, self._error_output)
        except OSError as error:
            raise ConnectError(f"cannot run {command[0]}: {error.strerror or error}") from None

    def wait(self) -> RemoteExit:
        with suppress(OSError):
            self.sock.shutdown(socket.SHUT_WR)
        try:
            exit_code = self._process.wait(_EXIT_TIMEOUT)
        except subprocess.TimeoutExpired:
            exit_code = SSH_FAILURE_EXIT_CODE

        if self._error_output.closed:  # another thread has closed the stream
            return RemoteExit(0, "")
        self._error_output.seek(0)
        return RemoteExit(exit_code, self._error_output.read().decode(errors="replace").strip())

    def terminate(self) -> None:
        """Stop ssh, and wake the threads that use `sock`."""
        self._process.terminate()
        with suppress(OSError):
            self.sock.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        self._error_output.close()
        self.terminate()
        self.sock.close()
        self._process.wait()


def create_socket_pair() -> tuple[socket.socket, socket.socket]:
    """Return two connected sockets. Raises ConnectError."""
    try:
        pair = socket.socketpair()
    except OSError as error:
        raise ConnectError(f"cannot create a socket: {error.strerror or error}") from None
    for sock in pair:
        if sock.family in (socket.AF_INET, socket.AF_INET6):  # on Windows
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return pair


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
