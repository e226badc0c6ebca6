"""Implements the API client: JSON calls, streams and hijacked connections, with one connection per request.

Paths carry no API version unless DOCKER_API_VERSION is set, so the daemon responds in its newest version.
"""

from __future__ import annotations

import json
import time
import zlib
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from cli.api.address import Endpoint
from cli.api.clock import Clock
from cli.api.connection import DaemonConnection, connect_to_daemon
from cli.api.errors import ApiError, ConnectError
from cli.api.response import DaemonResponse
from cli.api.ssh import resolve_ssh_hostname
from cli.api.urls import with_query

Body = bytes | Iterable[bytes] | None
Transport = Callable[[Endpoint, float | None], DaemonConnection]

USER_AGENT = "shoal"
UNKNOWN_ENDPOINT_MESSAGE = (
    "this command is not supported: the daemon is not a Shoal daemon, or it must be upgraded first"
)
MAX_PREFETCHED = 9  # by default, sshd allows 10 sessions on a shared login
_MIN_CHUNK_SIZE = 1 << 16  # minimum bytes per chunk of a streamed body, except the last


class DaemonClient:
    """Sends requests to one daemon.

    Every request raises ApiError if the daemon rejects it, and ConnectError if the daemon is unreachable or stays silent for
    `timeout` seconds.
    """

    def __init__(
        self,
        endpoint: Endpoint,
        version: str = "",
        timeout: float | None = None,
        *,
        connect: Transport = connect_to_daemon,
        clock: Clock = time,
    ) -> None:
        self.clock = clock
        self._connect = connect
        self._endpoint = endpoint
        self._timeout = timeout
        self._prefix = f"/v{version.lstrip('v')}" if version else ""
        self._prefetched: dict[str, DaemonConnection] = {}  # by path with query

    @property
    def host(self) -> str:
        """The daemon's hostname, as seen from this machine."""
        if self._endpoint.ssh is not None:
            return resolve_ssh_hostname(self._endpoint.ssh)
        return self._endpoint.host or "localhost"

    def get(self, path: str, **query: Any) -> Any:
        return self._request_json("GET", path, query, None)

    def post(self, path: str, body: Any = None, headers: Mapping[str, str] | None = None, **query: Any) -> Any:
        return self._request_json("POST", path, query, body, headers)

    def post_compressed(self, path: str, body: Any) -> Any:
        """Post a large JSON body with gzip, to an endpoint that accepts it."""
        data = zlib.compress(json.dumps(body, separators=(",", ":")).encode(), wbits=31)
        headers = {"Content-Encoding": "gzip"}
        try:
            with self.stream("POST", path, body=data, content_type="application/json", headers=headers) as response:
                return response.json()
        except ApiError as error:
            if error.status != 400:
                raise
        return self.post(path, body)  # 0.2.0 takes the compressed body for invalid JSON

    @contextmanager
    def prefetch(self, targets: Iterable[str]) -> Iterator[None]:
        """Send GET requests now, so that their round trips overlap. `targets` are paths with their queries.

        Within the block, the first GET of each target receives that response, whatever its headers.
        """
        sent = []
        try:
            for target in targets:
                if target not in self._prefetched and len(self._prefetched) < MAX_PREFETCHED:
                    self._prefetched[target] = self._connect(self._endpoint, self._timeout)
                    sent.append(target)
                    self._prefetched[target].send(self._encode_head("GET", target, {}, None, ""))
            yield
        finally:
            for target in sent:
                if unread := self._prefetched.pop(target, None):
                    unread.close()

    def delete(self, path: str, **query: Any) -> Any:
        return self._request_json("DELETE", path, query, None)

    def stream(
        self,
        method: str,
        path: str,
        *,
        query: dict[str, Any] | None = None,
        body: Body = None,
        content_type: str = "",
        headers: Mapping[str, str] | None = None,
    ) -> DaemonResponse:
        """Send a request and return the unread response, which the caller must close. An iterable body uses chunked encoding."""
        prefetched = self._prefetched.pop(with_query(path, query or {}), None) if method == "GET" else None
        connection = prefetched or self._connect(self._endpoint, self._timeout)
        try:
            if not prefetched:
                header_lines = "".join(f"{name}: {value}\r\n" for name, value in (headers or {}).items())
                header_lines += "Connection: close\r\n"
                connection.send(self._encode_head(method, path, query or {}, body, content_type, header_lines))
            send_error = _send_body(connection, body)
            response = DaemonResponse(connection, method)
            _check_status(response, path)
        except BaseException:
            connection.close()
            raise
        if send_error is not None:
            connection.close()
            raise send_error
        return response

    def hijack(self, path: str, body: Any = None, **query: Any) -> DaemonConnection:
        """Send a POST request and return the connection after the daemon has upgraded it to a raw stream."""
        data = b"" if body is None else json.dumps(body, separators=(",", ":")).encode()
        connection = self._connect(self._endpoint, self._timeout)
        try:
            head = self._encode_head(
                "POST", path, query, data, "application/json", "Connection: Upgrade\r\nUpgrade: tcp\r\n"
            )
            connection.send(head + data)
            response = DaemonResponse(connection, "POST")
            response.raise_for_status()
        except BaseException:
            connection.close()
            raise
        return connection

    def _request_json(
        self, method: str, path: str, query: dict[str, Any], body: Any, headers: Mapping[str, str] | None = None
    ) -> Any:
        data = None if body is None else json.dumps(body, separators=(",", ":")).encode()
        content_type = "application/json" if data else ""
        with self.stream(method, path, query=query, body=data, content_type=content_type, headers=headers) as response:
            return response.json()

    def _encode_head(
        self,
        method: str,
        path: str,
        query: dict[str, Any],
        body: Body,
        content_type: str,
        extra: str = "Connection: close\r\n",
    ) -> bytes:
        lines = [f"{method} {self._prefix}{with_query(path, query)} HTTP/1.1", f"Host: {self._endpoint.authority}"]
        lines += [f"User-Agent: {USER_AGENT}", *map(": ".join, self._endpoint.auth_headers.items())]
        if content_type:
            lines.append(f"Content-Type: {content_type}")
        if body is None or isinstance(body, bytes):
            lines.append(f"Content-Length: {len(body or b'')}")
        else:
            lines.append("Transfer-Encoding: chunked")
        return ("\r\n".join(lines) + "\r\n" + extra + "\r\n").encode()


def _check_status(response: DaemonResponse, path: str) -> None:
    """Raise ApiError for an error status, with an upgrade hint if the daemon lacks a Shoal-specific endpoint."""
    try:
        response.raise_for_status()
    except ApiError as error:
        if error.reason == "page not found" and path.startswith("/shoal/"):
            raise ApiError(error.status, UNKNOWN_ENDPOINT_MESSAGE) from None
        raise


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


def _send_body(connection: DaemonConnection, body: Body) -> ConnectError | None:
    """Send the body. If the daemon stops reading, return the error so that the caller can first check the response."""
    try:
        if isinstance(body, bytes):
            connection.send(body)
        elif body is not None:
            for chunk in _coalesce_chunks(body):
                connection.send(b"%x\r\n%b\r\n" % (len(chunk), chunk))
            connection.send(b"0\r\n\r\n")
    except ConnectError as error:
        return error
    return None
