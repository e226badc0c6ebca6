"""Relays traffic from [::1] to 127.0.0.1 and back, because the kernel cannot forward IPv6 loopback traffic to a container.

A UDP client that sends to `localhost` uses the first address and never falls back. Most TCP clients fall back to 127.0.0.1 if they are
refused, and their connections then outlive the daemon, so only a development node relays TCP.
"""

from __future__ import annotations

import asyncio
import socket
from contextlib import suppress
from typing import Any

from worker.network.relay.listeners import BACKLOG, copy_bidirectional, reset_on_close

MAX_CLIENTS = 50  # per port; the least recently active client is evicted
BATCH_SIZE = 50  # datagrams handled before yielding to the event loop
MAX_DATAGRAM_SIZE = 65535  # bytes
MAX_CONNECTIONS = 500  # per port; each takes two of the daemon's descriptors
ACCEPT_RETRY_DELAY = 0.1  # seconds


class UdpLoopbackRelay:
    """Relays the UDP port reserved by the socket `holder`. Datagrams not sent to [::1] go to `holder`, which never reads them."""

    def __init__(self, holder: socket.socket, port: int) -> None:
        self._loop = asyncio.get_running_loop()
        self._port = port
        self._upstreams: dict[Any, socket.socket] = {}  # by client, most recently active last
        self._socket = _bind_ipv6_loopback(holder, port)
        self._loop.add_reader(self._socket, self._relay_requests)

    def close(self) -> None:
        for sock in (self._socket, *self._upstreams.values()):
            self._loop.remove_reader(sock)
            sock.close()
        self._upstreams.clear()

    def _relay_requests(self) -> None:
        with suppress(BlockingIOError):
            for _ in range(BATCH_SIZE):
                data, client = self._socket.recvfrom(MAX_DATAGRAM_SIZE)
                with suppress(OSError):  # UDP tolerates a lost datagram
                    self._upstream_socket(client).send(data)

    def _upstream_socket(self, client: Any) -> socket.socket:
        upstream = self._upstreams.pop(client, None)
        if upstream is None:
            upstream = socket.socket(socket.AF_INET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
            upstream.connect(("127.0.0.1", self._port))
            self._loop.add_reader(upstream, self._relay_responses, upstream, client)
        self._upstreams[client] = upstream
        if len(self._upstreams) > MAX_CLIENTS:
            oldest = self._upstreams.pop(next(iter(self._upstreams)))
            self._loop.remove_reader(oldest)
            oldest.close()
        return upstream

    def _relay_responses(self, upstream: socket.socket, client: Any) -> None:
        with suppress(OSError):  # no more data, or the port has no listener
            for _ in range(BATCH_SIZE):
                self._socket.sendto(upstream.recv(MAX_DATAGRAM_SIZE), client)


class TcpLoopbackRelay:
    """Relays the TCP port reserved by the socket `holder` to the IPv4 `target`. Closing the relay also closes its connections."""

    def __init__(self, holder: socket.socket, port: int, target: tuple[str, int]) -> None:
        self._loop = asyncio.get_running_loop()
        self._target = target
        self._socket = _bind_ipv6_loopback(holder, port)
        self._connections: set[asyncio.Task[None]] = set()
        self._resumption: asyncio.TimerHandle | None = None
        self._start_accepting()

    def close(self) -> None:
        if self._resumption:
            self._resumption.cancel()
        self._loop.remove_reader(self._socket)
        self._socket.close()
        for connection in self._connections:
            connection.cancel()

    def _start_accepting(self) -> None:
        self._loop.add_reader(self._socket, self._accept)

    def _pause_accepting(self) -> None:
        self._loop.remove_reader(self._socket)
        self._resumption = self._loop.call_later(ACCEPT_RETRY_DELAY, self._start_accepting)

    def _accept(self) -> None:
        if len(self._connections) >= MAX_CONNECTIONS:
            self._pause_accepting()
            return
        try:
            client, _ = self._socket.accept()
        except OSError:  # for example, no descriptor is free
            self._pause_accepting()
            return

        connection = self._loop.create_task(self._relay(client))
        self._connections.add(connection)
        connection.add_done_callback(self._connections.discard)
        connection.add_done_callback(lambda _: client.close())  # even if it is canceled before it starts

    async def _relay(self, client: socket.socket) -> None:
        try:
            with socket.socket(socket.AF_INET, socket.SOCK_STREAM) as upstream:
                for sock in (client, upstream):
                    sock.setblocking(False)
                    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                await self._loop.sock_connect(upstream, self._target)
                await copy_bidirectional(client, upstream)
        except* OSError:
            reset_on_close(client)


def _bind_ipv6_loopback(holder: socket.socket, port: int) -> socket.socket:
    """Bind a socket to [::1] on the port that `holder` reserves. The holder has SO_REUSEADDR only for the duration of the bind."""
    sock = socket.socket(socket.AF_INET6, holder.type | socket.SOCK_NONBLOCK)
    try:
        _set_reuse_address(1, holder, sock)
        sock.bind(("::1", port))
        if holder.type == socket.SOCK_STREAM:
            sock.listen(BACKLOG)  # keeps SO_REUSEADDR, so that connections in TIME_WAIT do not block the next bind
        else:
            _set_reuse_address(0, sock)
    except OSError:
        sock.close()
        raise
    else:
        return sock
    finally:
        _set_reuse_address(0, holder)


def _set_reuse_address(value: int, *sockets: socket.socket) -> None:
    for sock in sockets:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, value)
