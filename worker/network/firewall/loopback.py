"""Relays UDP datagrams from [::1] to 127.0.0.1 and back, because the kernel cannot forward IPv6 loopback traffic to a container.

A TCP client is refused on [::1] and falls back to 127.0.0.1. A UDP client that sends to `localhost` uses the first address and
never falls back.
"""

from __future__ import annotations

import asyncio
import socket
from contextlib import suppress
from typing import Any

MAX_CLIENTS = 50  # per port; the least recently active client is evicted
BATCH_SIZE = 50  # datagrams handled before yielding to the event loop
MAX_DATAGRAM_SIZE = 65535  # bytes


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


def _bind_ipv6_loopback(holder: socket.socket, port: int) -> socket.socket:
    """Bind a socket to [::1] on the port that `holder` reserves. SO_REUSEADDR is enabled only for the duration of the bind."""
    sock = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
    try:
        _set_reuse_address(1, holder, sock)
        sock.bind(("::1", port))
    except OSError:
        sock.close()
        raise
    else:
        _set_reuse_address(0, sock)
        return sock
    finally:
        _set_reuse_address(0, holder)


def _set_reuse_address(value: int, *sockets: socket.socket) -> None:
    for sock in sockets:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, value)
