"""Waits for changes to the host's routes and interfaces."""

from __future__ import annotations

import asyncio
import errno
import socket

from worker.network.kernel.netlink import NETLINK_ROUTE

# The kernel announces no IPv4 route that disappears with its interface or address, so those groups are needed too.
_GROUPS = 0x1 | 0x10 | 0x40 | 0x400  # RTMGRP_LINK, RTMGRP_IPV4_IFADDR, RTMGRP_IPV4_ROUTE, RTMGRP_IPV6_ROUTE


class RouteMonitor:
    """Collects the kernel's announcements from its creation on. It costs nothing while there are none."""

    def __init__(self) -> None:
        self._socket = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, NETLINK_ROUTE)
        self._socket.bind((0, _GROUPS))
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1)  # the minimum, since the content is ignored

    async def wait(self) -> None:
        """Return once anything has changed since the previous call returned."""
        try:
            await asyncio.get_running_loop().sock_recv(self._socket, 1)
        except OSError as error:
            if error.errno != errno.ENOBUFS:  # which only reports dropped messages
                raise
        discard_messages(self._socket)

    def close(self) -> None:
        self._socket.close()


def discard_messages(sock: socket.socket) -> None:
    """Empty a non-blocking netlink socket."""
    while True:
        try:
            sock.recv(1)
        except BlockingIOError:
            return
        except OSError as error:
            if error.errno != errno.ENOBUFS:
                raise
