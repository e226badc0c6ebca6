"""Sends and receives on an open connection to the daemon."""

from __future__ import annotations

import socket
from types import TracebackType

from cli.api.address import Endpoint, TlsConfig
from cli.api.errors import ConnectError

READ_SIZE = 256 * 1024


class DaemonConnection:
    """Wraps a connected socket, and explains its failures. Callers that hijack the connection may use `sock` directly."""

    is_ssh = False

    def __init__(self, sock: socket.socket, endpoint: Endpoint) -> None:
        self.sock = sock
        self._endpoint = endpoint
        self._has_received = False

    def send(self, data: bytes) -> None:
        try:
            self.sock.sendall(data)
        except OSError as error:
            raise self._connection_error(error) from None

    def read_some(self, limit: int = READ_SIZE) -> bytes:
        """Return up to `limit` bytes as soon as any are available, or b"" at EOF."""
        try:
            data = self.sock.recv(limit)
        except OSError as error:
            raise self._connection_error(error) from None
        if data:
            self._has_received = True
        else:
            self.check_end_of_stream()
        return data

    def check_end_of_stream(self) -> None:
        """Raise ConnectError if the stream ended because a tunnel failed, and not because the daemon closed it."""

    def unanswered_error(self) -> ConnectError:
        message = f"{self._endpoint.url} closed the connection before the response was complete"
        return self._explain_rejection(message)

    def _explain_rejection(self, message: str) -> ConnectError:
        """Return the error for a closed connection, which is how a TLS port rejects plaintext or a client certificate."""
        if not self._has_received and self._endpoint.tls and self._endpoint.tls.cert:
            return ConnectError(f"{message}. {suggest_after_rotation(self._endpoint.tls)}")
        if self._has_received or not self._endpoint.host or self._endpoint.tls:
            return ConnectError(message)
        return error_with_hint(self._endpoint, f"{message}. Its port may require SHOAL_TOKEN or --tlsverify")

    def close(self) -> None:
        self.sock.close()

    def __enter__(self) -> DaemonConnection:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def _connection_error(self, error: OSError) -> ConnectError:
        if isinstance(error, TimeoutError):
            return ConnectError(f"{self._endpoint.url} did not respond in time")
        self.check_end_of_stream()
        return self._explain_rejection(f"lost connection to {self._endpoint.url}: {error.strerror or error}")


def error_with_hint(endpoint: Endpoint, message: str) -> ConnectError:
    return ConnectError(f"{message}. {endpoint.hint}" if endpoint.hint else message)


def suggest_after_rotation(tls: TlsConfig) -> str:
    if tls.cert:
        step = "import a new context, which `shoal user renew USER` writes on a manager or over SSH"
    else:
        step = f"replace {tls.ca} with the output of `shoal swarm ca` on a manager"
    return f"If the cluster's root CA was rotated, {step}"
