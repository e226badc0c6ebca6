"""Forwards queries for external names to the upstream servers, trying each in turn.

The client's transport is preserved: a truncated UDP response is passed back as is, and the client retries over TCP. Each query
uses its own socket and source port.
"""

from __future__ import annotations

import os
import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import cache

from worker.network.resolver import wire
from worker.network.resolver.loop import READABLE, WRITABLE, EventLoop

UPSTREAM_TIMEOUT = 2.0  # seconds per server; a typical client gives up after 5
ATTEMPTS_PER_SERVER = 2
_RETRYABLE_RCODES = (wire.SERVFAIL, wire.NOTIMP, wire.REFUSED)
_NEWNET = 0x40000000


class UpstreamDnsServers:
    """Holds a sandbox's upstream servers as (address, use host namespace). The server that last responded is tried first.

    Servers on the host's loopback are queried from the host's namespace, and all others from the sandbox's namespace. `namespace` is
    the file descriptor of the sandbox's namespace.
    """

    def __init__(self, servers: list[tuple[str, bool]], namespace: int) -> None:
        self._servers = servers
        self._namespace = namespace

    def __bool__(self) -> bool:
        return bool(self._servers)

    def attempt_order(self) -> list[tuple[str, bool]]:
        return self._servers * ATTEMPTS_PER_SERVER

    def prefer(self, server: tuple[str, bool]) -> None:
        self._servers = sorted(self._servers, key=lambda other: other != server)

    def connect(self, server: tuple[str, bool], *, udp: bool) -> socket.socket:
        """Start a non-blocking connection to the server and return the socket. Raises OSError."""
        address, from_host = server
        if from_host:
            return _start_connection(address, udp=udp)
        with enter_namespace(self._namespace):
            return _start_connection(address, udp=udp)


class ForwardedDnsQuery:
    """Forwards one query. `on_done` receives the response, or None if no server responds, and never runs before `start` returns."""

    def __init__(
        self,
        loop: EventLoop,
        upstreams: UpstreamDnsServers,
        query: bytes,
        on_done: Callable[[bytes | None], None],
        *,
        udp: bool,
    ) -> None:
        self._loop, self._upstreams, self._on_done, self._udp = loop, upstreams, on_done, udp
        self._id = query[:2]
        self._query = os.urandom(2) + query[2:]
        self._attempts = iter(upstreams.attempt_order())
        self._last_error_response: bytes | None = None
        self._socket: socket.socket | None = None
        self._read_buffer = b""

    def start(self) -> None:
        self._timer = self._loop.call_later(0, self._try_next_server)

    def cancel(self) -> None:
        self._timer.cancel()
        self._close()

    def _try_next_server(self) -> None:
        self._close()
        for server in self._attempts:
            with suppress(OSError):
                self._socket, self._server = self._upstreams.connect(server, udp=self._udp), server
                self._read_buffer = b""
                self._timer = self._loop.call_later(UPSTREAM_TIMEOUT, self._try_next_server)
                self._loop.watch(self._socket.fileno(), self._send, WRITABLE)
                return
        self._finish(self._last_error_response)

    def _send(self) -> None:
        """Send the query once the connection attempt has completed or failed."""
        sock = self._socket
        assert sock is not None
        data = self._query if self._udp else len(self._query).to_bytes(2, "big") + self._query
        try:
            sock.send(data)
        except OSError:
            self._handle_failure()
            return
        self._loop.watch(sock.fileno(), self._receive, READABLE)

    def _receive(self) -> None:
        assert self._socket is not None
        try:
            data = self._socket.recv(65535)
        except BlockingIOError:
            return
        except OSError:
            self._handle_failure()
            return
        if self._udp:
            if wire.is_response_to(self._query, data):
                self._handle_response(data)
            return
        self._read_buffer += data
        size = int.from_bytes(self._read_buffer[:2], "big")
        if not data:
            self._handle_failure()
        elif len(self._read_buffer) >= 2 + size > 2:
            response = self._read_buffer[2 : 2 + size]
            self._handle_response(response) if wire.is_response_to(self._query, response) else self._handle_failure()

    def _handle_response(self, data: bytes) -> None:
        if wire.rcode(data) in _RETRYABLE_RCODES:
            self._last_error_response = data
            self._handle_failure()
            return
        self._upstreams.prefer(self._server)
        self._close()
        self._finish(data)

    def _handle_failure(self) -> None:
        self._timer.cancel()
        self._try_next_server()

    def _finish(self, data: bytes | None) -> None:
        self._timer.cancel()
        self._on_done(self._id + data[2:] if data else None)

    def _close(self) -> None:
        if self._socket is not None:
            self._loop.unwatch(self._socket.fileno())
            self._socket.close()
            self._socket = None


def _start_connection(address: str, *, udp: bool) -> socket.socket:
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    sock = socket.socket(family, (socket.SOCK_DGRAM if udp else socket.SOCK_STREAM) | socket.SOCK_NONBLOCK)
    try:
        with suppress(BlockingIOError):
            sock.connect((address, 53))
    except OSError:
        sock.close()
        raise
    return sock


@contextmanager
def enter_namespace(namespace: int) -> Iterator[None]:
    """Temporarily switch this single-threaded process to the network namespace with this descriptor. Raises OSError."""
    setns, host_fd = _load_setns(), _host_namespace_fd()
    if setns(namespace, _NEWNET):
        raise OSError("failed to enter network namespace")
    try:
        yield
    finally:
        if setns(host_fd, _NEWNET):
            os._exit(70)  # must not keep serving from a container's namespace


@cache
def _load_setns() -> Callable[[int, int], int]:
    import ctypes  # costs 0.5 MB and is needed only for forwarding

    return ctypes.CDLL(None).setns


@cache
def _host_namespace_fd() -> int:
    return os.open("/proc/self/ns/net", os.O_RDONLY | os.O_CLOEXEC)
