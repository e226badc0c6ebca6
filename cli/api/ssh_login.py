"""Opens streams to commands and daemons on servers, with one ssh process per server for the life of this process.

The server runs relay.py. If it cannot, because it has no Python or the key has a forced command, each stream gets its own ssh process.
"""

from __future__ import annotations

import itertools
import json
import socket
from collections.abc import Sequence
from contextlib import closing, suppress
from io import BufferedIOBase
from pathlib import Path
from threading import Event, RLock
from typing import Protocol

from cli.api import relay
from cli.api.errors import ConnectError
from cli.api.relay import FrameChannel, FrameType, MultiplexedStream, start_daemon_thread
from cli.api.ssh import (
    SSH_FAILURE_EXIT_CODE,
    SshDestination,
    close_shared_login,
    describe_ssh_failure,
    read_login_allowance,
)
from cli.api.ssh_process import RemoteExit, SshProcess, create_socket_pair

_INTERRUPT_CHECK_INTERVAL = 0.25  # seconds; on Windows, Ctrl-C does not interrupt a wait


class RemoteStream(Protocol):
    """Connects `sock` to the input and output of a remote command. A lost login shows up as the end of the output."""

    sock: socket.socket

    @property
    def is_input_refused(self) -> bool:
        """Whether data sent to `sock` is being discarded."""

    def wait(self) -> RemoteExit:
        """Return the command's result. Call this once its output has ended."""

    def close(self) -> None: ...


class _RelayedStream:
    def __init__(self, sock: socket.socket, stream: MultiplexedStream) -> None:
        self.sock = sock
        self._stream = stream

    @property
    def is_input_refused(self) -> bool:
        return self._stream.is_refused

    def wait(self) -> RemoteExit:
        payload = self._stream.end_payload
        return RemoteExit(*json.loads(payload)) if payload else RemoteExit(0, "")

    def close(self) -> None:
        self._stream.handle_frame(FrameType.CLOSE)
        self.sock.close()


class _Login:
    """Owns the ssh process that runs the relay. Only its own threads send frames, so a signal handler can open a stream."""

    def __init__(self, destination: SshDestination) -> None:
        self._destination = destination
        self._streams: dict[int, MultiplexedStream] = {}
        self._stream_ids = itertools.count()
        self._channel: FrameChannel | None = None
        self._started = Event()
        self.failure: RemoteExit | None = None

        # The source travels as an HTTP request, so that a forced `dial-stdio` responds instead of waiting for more input.
        source = Path(relay.__file__).read_bytes()
        head = b"GET /_ping HTTP/1.0\r\nContent-Length: %d\r\n\r\n" % len(source)
        loader = f"import sys; exec(sys.stdin.buffer.read({len(head + source)})[{len(head)}:])"
        self._ssh = SshProcess(destination, ["python3", "-I", "-S", "-c", loader])
        self._thread = start_daemon_thread(self._run, head + source)

    @property
    def lacks_relay(self) -> bool:
        return self._started.is_set() and self._channel is None

    def open_stream(self, command: Sequence[str], socket_path: str, timeout: float | None) -> RemoteStream:
        self._wait_until_started(timeout)
        if self.failure:
            raise ConnectError(describe_ssh_failure(self._destination, self.failure.errors))
        if self._channel is None:
            return SshProcess(self._destination, command)

        sock, relay_end = create_socket_pair()
        stream_id = next(self._stream_ids)
        stream = MultiplexedStream(self._channel, stream_id)
        self._streams[stream_id] = stream
        self._end_streams_if_failed()

        def run() -> None:
            stream.send(FrameType.OPEN, json.dumps([command, socket_path]).encode())
            stream.relay_socket(relay_end)
            stream.send(FrameType.CLOSE)
            del self._streams[stream_id]

        start_daemon_thread(run)
        return _RelayedStream(sock, stream)

    def close(self) -> None:
        self.failure = self.failure or RemoteExit(SSH_FAILURE_EXIT_CODE, "")
        self._ssh.terminate()
        self._thread.join()

    def _wait_until_started(self, timeout: float | None) -> None:
        waited = 0.0
        try:
            if timeout is not None and not self._started.is_set():
                timeout += read_login_allowance(self._destination)
            while not self._started.is_set():
                if timeout is not None and waited >= timeout:
                    raise ConnectError(f"{self._destination.url} did not respond in time")
                self._started.wait(_INTERRUPT_CHECK_INTERVAL)
                waited += _INTERRUPT_CHECK_INTERVAL
        except BaseException:
            self.close()  # ssh may be prompting on the terminal
            raise

    def _run(self, request: bytes) -> None:
        with closing(self._ssh), self._ssh.sock.makefile("rb") as reader:
            with suppress(OSError):
                self._ssh.sock.sendall(request)
            if _skip_shell_output(reader):
                self._channel = FrameChannel(reader, self._ssh.sock.sendall)
                self._started.set()
                for stream_id, kind, payload in self._channel.receive():
                    if stream := self._streams.get(stream_id):
                        stream.handle_frame(kind, payload)
            result = self._ssh.wait()

        if self._channel or result.exit_code == SSH_FAILURE_EXIT_CODE:
            self.failure = RemoteExit(SSH_FAILURE_EXIT_CODE, result.errors)
        self._started.set()
        self._end_streams_if_failed()

    def _end_streams_if_failed(self) -> None:
        if self.failure:
            for stream in self._streams.copy().values():
                stream.handle_frame(FrameType.END, json.dumps(self.failure).encode())
                stream.handle_frame(FrameType.REFUSE)


def _skip_shell_output(reader: BufferedIOBase) -> bool:
    """Read past whatever the login shell prints, and return whether the relay has started."""
    with suppress(OSError):
        return any(line.endswith(relay.READY_MARKER) for line in reader)
    return False


_logins: dict[SshDestination, _Login] = {}
_logins_lock = RLock()


def open_stream(
    destination: SshDestination, command: Sequence[str], *, socket_path: str = "", timeout: float | None = None
) -> RemoteStream:
    """Start a command on a server. If `socket_path` accepts a connection there, the stream leads to that socket instead.

    Logs in if there is no login or it was lost, which `timeout` limits, extended by the user's ssh settings. Raises CliError.
    """
    with _logins_lock:
        login = _logins.get(destination)
        if login is None or login.failure:
            login = _Login(destination)
            _logins[destination] = login
    return login.open_stream(command, socket_path, timeout)


def close_login(destination: SshDestination) -> None:
    """End this process's streams to the server, and make the next one log in again."""
    if login := _logins.pop(destination, None):
        login.close()
    close_shared_login(destination)


def retry_relay(destination: SshDestination) -> None:
    """Make the next stream try the relay again, because the server may have Python by now."""
    login = _logins.get(destination)
    if login and login.lacks_relay:
        _logins.pop(destination, None)


def describe_daemon_failure(destination: SshDestination, result: RemoteExit) -> str:
    """Return the cause and the next step for a stream to a daemon that ended with an error."""
    if result.exit_code == SSH_FAILURE_EXIT_CODE or not result.errors:
        return describe_ssh_failure(destination, result.errors)
    if result.exit_code == relay.COMMAND_NOT_FOUND_EXIT_CODE:
        return (
            f"`shoal` is not installed on {destination}, or not on the PATH of its SSH sessions: "
            "install it with `shoal cluster add`, or for a new cluster with `shoal cluster create`. "
            f"If a distribution upgrade removed its Python, repair it with `shoal cluster upgrade {destination}`"
        )
    if "Traceback (most recent call last)" in result.errors:
        cause = result.errors.splitlines()[-1]
        return f"Shoal on {destination} cannot start ({cause}): repair it with `shoal cluster upgrade {destination}`"
    return f"on {destination}: {result.errors}"
