"""Runs one HTTP request and its response through `http.client`, over a connection that is already open."""

from __future__ import annotations

import io
from collections.abc import Iterable, Iterator, Mapping
from http.client import HTTPConnection, HTTPException
from typing import Any

from cli.api.connection import DaemonConnection
from cli.api.errors import ConnectError
from cli.api.response import DaemonResponse

Body = bytes | Iterable[bytes] | None

_BUFFER_SIZE = 1 << 16
_MIN_CHUNK_SIZE = 1 << 16  # minimum bytes per chunk of a streamed body, except the last
_RESPONSE_START = b"HTTP/1."


class HttpExchange:
    """Sends a request, and reads the response's head on demand. The caller closes `connection`.

    If the daemon stops reading the request, its response usually has the cause, so the failure is kept in `send_error`.
    """

    def __init__(self, connection: DaemonConnection, *, is_upgrade: bool = False) -> None:
        self.connection = connection
        self.send_error: ConnectError | None = None
        self._reader = _ResponseReader(connection)
        # The bytes that follow the head of an upgrade must stay in the socket.
        buffered = io.BufferedReader(self._reader, 1 if is_upgrade else _BUFFER_SIZE)
        self._http = HTTPConnection("shoal")
        self._http.sock = _BorrowedSocket(connection, buffered)

    def send(self, method: str, target: str, headers: Mapping[str, str], body: Body = None) -> None:
        encoded_headers = {name: value.encode() for name, value in headers.items()}
        if body is not None and not isinstance(body, bytes):
            body = _frame_chunks(_coalesce_chunks(body))
            encoded_headers["Transfer-Encoding"] = b"chunked"
        try:
            self._http.request(method, target, body, encoded_headers)
        except ConnectError as error:
            self.send_error = error

    def read_response(self) -> DaemonResponse:
        """Raises ConnectError if the head is incomplete or is not HTTP."""
        if self.connection.is_ssh:
            self._reader.skip_login_output()
        try:
            response = self._http.getresponse()
        except HTTPException as error:
            raise ConnectError(
                f"invalid HTTP response from the daemon: {str(error)[:60]!r}. Does the daemon require TLS (--tlsverify)?"
            ) from None
        self._reader.is_head_complete = True
        return DaemonResponse(self.connection, response)


class _ResponseReader(io.RawIOBase):
    """Reads from a connection. An EOF within the head is an error, whereas `http.client` would take it for the head's end."""

    def __init__(self, connection: DaemonConnection) -> None:
        self.is_head_complete = False
        self._connection = connection
        self._unread = io.BytesIO()

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        data = self._unread.read(len(buffer)) or self._receive(len(buffer))
        buffer[: len(data)] = data
        return len(data)

    def skip_login_output(self) -> None:
        """Discard what a login shell prints before the response, on a server that cannot run the relay."""
        window = b""
        while window != _RESPONSE_START:
            window = (window + self._receive(1))[-len(_RESPONSE_START) :]
        self._unread = io.BytesIO(window)

    def _receive(self, limit: int) -> bytes:
        data = self._connection.read_some(limit)
        if not data and not self.is_head_complete:
            raise self._connection.unanswered_error()
        return data


class _BorrowedSocket:
    """Provides the socket methods that `http.client` calls."""

    def __init__(self, connection: DaemonConnection, reader: io.BufferedIOBase) -> None:
        self.sendall = connection.send
        self._reader = reader

    def makefile(self, _mode: str) -> io.BufferedIOBase:
        return self._reader

    def close(self) -> None:
        """Leave the connection open, because `http.client` calls this before the body is read."""


def _coalesce_chunks(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Merge small chunks, because each chunk has a fixed cost on both sides."""
    buffer = b""
    for chunk in chunks:
        buffer += chunk
        if len(buffer) >= _MIN_CHUNK_SIZE:
            yield buffer
            buffer = b""
    if buffer:
        yield buffer


def _frame_chunks(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Apply the chunked encoding. `http.client` would copy each chunk twice, which costs four times as much as sending it."""
    terminator = b""
    for chunk in chunks:
        yield b"%s%X\r\n" % (terminator, len(chunk))
        yield chunk
        terminator = b"\r\n"
    yield terminator + b"0\r\n\r\n"
