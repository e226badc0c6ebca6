"""Connects to a daemon through an SSH login."""

from __future__ import annotations

from cli.api.address import Endpoint
from cli.api.connection import DaemonConnection, error_with_hint
from cli.api.errors import ConnectError
from cli.api.ssh import SshDestination, close_shared_login
from cli.api.ssh_login import describe_daemon_failure, open_stream


class SshConnection(DaemonConnection):
    """Reports failures of the tunnel, which the socket shows only as the end of the stream."""

    is_ssh = True

    def __init__(self, endpoint: Endpoint, destination: SshDestination, timeout: float | None) -> None:
        tunnel = open_stream(destination, endpoint.relay_command, socket_path=endpoint.remote_path, timeout=timeout)
        tunnel.sock.settimeout(timeout)
        super().__init__(tunnel.sock, endpoint)
        self._destination = destination
        self._tunnel = tunnel
        self._has_sent = False

    def send(self, data: bytes) -> None:
        if self._tunnel.is_input_refused and self._has_sent:
            raise ConnectError(f"lost connection to {self._endpoint.url}: it has stopped reading")
        self._has_sent = True  # the first request must go on to read the response, which has the cause
        super().send(data)

    def check_end_of_stream(self) -> None:
        result = self._tunnel.wait()
        if "permission denied while connecting" in result.errors:
            close_shared_login(self._destination)  # it would keep the old groups after the advised `usermod`
        if result.exit_code:
            raise error_with_hint(self._endpoint, describe_daemon_failure(self._destination, result))

    def close(self) -> None:
        self._tunnel.close()
