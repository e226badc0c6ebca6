"""Implements the API client: JSON calls, streams and hijacked connections, with one connection per request.

Paths carry no API version unless DOCKER_API_VERSION is set, so the daemon responds in its newest version.
"""

from __future__ import annotations

import json
import string
import time
import zlib
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

from cli.api.address import Endpoint
from cli.api.connect import connect_to_daemon
from cli.api.connection import DaemonConnection
from cli.api.errors import ApiError, CliError
from cli.api.exchange import Body, HttpExchange
from cli.api.response import DaemonResponse
from cli.api.urls import with_query
from common.reasons import ErrorCode
from common.version import USER_AGENT, describe_unsupported_release, is_unsupported_version

if TYPE_CHECKING:
    from cli.api.clock import Clock

Transport = Callable[[Endpoint, float | None], DaemonConnection]

UNKNOWN_ENDPOINT_MESSAGE = (
    "this command is not supported: the daemon is not a Shoal daemon, or it must be upgraded first"
)
_SHOAL_PATH_PREFIX = "/shoal/"  # of the endpoints that Docker lacks
MAX_PREFETCHED = 9  # by default, sshd allows 10 sessions on a shared login


class DaemonClient:
    """Sends requests to one daemon.

    Every request raises ApiError if the daemon rejects it, and ConnectError if the daemon is unreachable or stays silent for
    `timeout` seconds. A request to one of Shoal's own endpoints raises CliError if the daemon's release is too old.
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
        self._prefetched: dict[str, HttpExchange] = {}  # by path with query
        self._server: str | None = None  # the Server header of the latest response

    @property
    def endpoint(self) -> Endpoint:
        return self._endpoint

    @property
    def host(self) -> str:
        """The daemon's hostname, as seen from this machine."""
        if self._endpoint.ssh is not None:
            from cli.api.ssh import resolve_ssh_hostname

            return resolve_ssh_hostname(self._endpoint.ssh)
        return self._endpoint.host or "localhost"

    @property
    def is_remote(self) -> bool:
        return not self._endpoint.path

    def get(self, path: str, **query: Any) -> Any:
        return self._request_json("GET", path, query, None)

    def post(self, path: str, body: object = None, headers: Mapping[str, str] | None = None, **query: Any) -> Any:
        return self._request_json("POST", path, query, body, headers)

    def post_compressed(self, path: str, body: Any) -> Any:
        """Post a large JSON body with gzip, to an endpoint that accepts it."""
        data = zlib.compress(json.dumps(body, separators=(",", ":")).encode(), wbits=31)
        headers = {"Content-Encoding": "gzip"}
        with self.stream("POST", path, body=data, content_type="application/json", headers=headers) as response:
            return response.json()

    @contextmanager
    def prefetch(self, targets: Iterable[str]) -> Iterator[None]:
        """Send GET requests now, so that their round trips overlap. `targets` are paths with their queries.

        Within the block, the first GET of each target receives that response, whatever its headers.
        """
        sent = []
        try:
            for target in targets:
                if target not in self._prefetched and len(self._prefetched) < MAX_PREFETCHED:
                    self._prefetched[target] = self._send("GET", target, {})
                    sent.append(target)
            yield
        finally:
            for target in sent:
                if unread := self._prefetched.pop(target, None):
                    unread.connection.close()

    def read_ahead(self, names: Sequence[str], target: Callable[[str], str]) -> Iterator[str]:
        """Yield each name while its `target` is prefetched, so that the daemon works while the caller does."""
        for start in range(0, len(names), MAX_PREFETCHED):
            batch = names[start : start + MAX_PREFETCHED]
            with self.prefetch(map(target, batch)):
                yield from batch

    def discard_prefetched(self) -> None:
        """Drop the unread responses, after a wait has made them stale."""
        for unread in self._prefetched.values():
            unread.connection.close()
        self._prefetched.clear()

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
        target = with_query(path, query or {})
        headers = dict(headers or {})
        if content_type:
            headers["Content-Type"] = content_type

        prefetched = self._prefetched.pop(target, None) if method == "GET" else None
        exchange = prefetched or self._send(method, target, headers, body)
        return self._read_successful_response(exchange, path)

    def hijack(self, path: str, body: Any = None, **query: Any) -> DaemonConnection:
        """Send a POST request and return the connection after the daemon has upgraded it to a raw stream."""
        data = b"" if body is None else json.dumps(body, separators=(",", ":")).encode()
        headers = {"Content-Type": "application/json", "Connection": "Upgrade", "Upgrade": "tcp"}
        exchange = self._send("POST", with_query(path, query), headers, data)
        return self._read_successful_response(exchange, path).connection

    def _request_json(
        self, method: str, path: str, query: dict[str, Any], body: Any, headers: Mapping[str, str] | None = None
    ) -> Any:
        data = None if body is None else json.dumps(body, separators=(",", ":")).encode()
        content_type = "application/json" if data else ""
        with self.stream(method, path, query=query, body=data, content_type=content_type, headers=headers) as response:
            return response.json()

    def _send(self, method: str, target: str, headers: Mapping[str, str], body: Body = None) -> HttpExchange:
        """Send a request on a new connection. `target` is a path with its query."""
        if method != "GET" and target.startswith(_SHOAL_PATH_PREFIX):
            self._check_release_before_change()

        defaults = {"Host": self._endpoint.authority, "User-Agent": USER_AGENT, "Connection": "close"}
        headers = {**defaults, **self._endpoint.auth_headers, **headers}
        target = quote(self._prefix + target, safe=string.punctuation)

        exchange = HttpExchange(self._connect(self._endpoint, self._timeout), is_upgrade="Upgrade" in headers)
        try:
            exchange.send(method, target, headers, body)
        except BaseException:
            exchange.connection.close()
            raise
        return exchange

    def _read_successful_response(self, exchange: HttpExchange, path: str) -> DaemonResponse:
        """Return the response, or close the connection and raise CliError."""
        try:
            response = exchange.read_response()
            self._server = response.headers.get("server", "")
            if path.startswith(_SHOAL_PATH_PREFIX):
                _check_release(self._server)
            _check_status(response, path)
        except BaseException:
            exchange.connection.close()
            raise
        if exchange.send_error is not None:
            response.close()
            raise exchange.send_error
        return response

    @property
    def server_version(self) -> str:
        """The version of Shoal that sent the last response, or "" for Docker Engine."""
        return _read_shoal_version(self._server or "")

    def _check_release_before_change(self) -> None:
        """Check the release first, because an unsupported one could ignore a part of the request and carry out the rest."""
        if self._server is None:
            with suppress(ApiError):  # an error response has the header too
                self.stream("GET", "/_ping").close()
        _check_release(self._server or "")


def _read_shoal_version(server_header: str) -> str:
    product, _, version = server_header.partition("/")
    return version if product == "Shoal" else ""


def _check_release(server_header: str) -> None:
    if is_unsupported_version(_read_shoal_version(server_header)):
        raise CliError(describe_unsupported_release("the daemon's node"))


def _check_status(response: DaemonResponse, path: str) -> None:
    """Raise ApiError for an error status, with an upgrade hint if the daemon lacks a Shoal-specific endpoint."""
    try:
        response.raise_for_status()
    except ApiError as error:
        if error.code == ErrorCode.UNKNOWN_ENDPOINT and path.startswith(_SHOAL_PATH_PREFIX):
            raise ApiError(error.status, UNKNOWN_ENDPOINT_MESSAGE, code=error.code) from None
        raise
