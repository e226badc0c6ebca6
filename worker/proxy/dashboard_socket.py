"""Listens on the socket to which HAProxy passes the connections for the dashboard's domain, without decrypting them."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from common.api.unauthenticated import ACCEPT_BATCH
from worker.proxy.layout import DASHBOARD_SOCKET
from worker.proxy.process import HAProxyProcesses

ConnectionCallback = Callable[[asyncio.StreamReader, asyncio.StreamWriter], None]
_BACKLOG = 1024


class DashboardSocket:
    """Passes each connection to `on_connection`. It starts with a header of version 2 of the PROXY protocol."""

    def __init__(self, processes: HAProxyProcesses, on_connection: ConnectionCallback) -> None:
        self._processes = processes
        self._on_connection = on_connection
        self._server: asyncio.Server | None = None

    async def open(self) -> None:
        """Listen, unless the socket is open already. Raises OSError."""
        if self._server is None:
            sock = self._processes.listen_in_chroot(DASHBOARD_SOCKET)
            self._server = await asyncio.start_unix_server(self._on_connection, sock=sock, backlog=ACCEPT_BATCH)
            sock.listen(_BACKLOG)  # asyncio has one setting for both the batch and the kernel's queue

    def close(self) -> None:
        if self._server is not None:
            self._server.close()
            self._server = None
