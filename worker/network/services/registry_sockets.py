"""Owns the built-in registry's loopback sockets, which give way to any container or service that publishes their port.

Only programs such as skopeo and curl use these sockets. The daemon reaches its registry through a UNIX socket, so image names such as
localhost:5000/app do not depend on who has the port.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable
from contextlib import suppress

from common.api import http
from worker.network.services.foreign_ports import ForeignPorts


class RegistrySockets:
    """Holds the listening sockets. `is_published(port)` returns whether a container or service uses the port on loopback.

    `conflicts` lists the ports that another process holds, or that are left to it because they are `foreign`.
    """

    def __init__(self, is_published: Callable[[int], bool], foreign: ForeignPorts | None = None) -> None:
        self._foreign = foreign
        self.is_published = is_published
        self.conflicts: set[int] = set()
        self._listeners: dict[int, dict[str, socket.socket]] = {}  # by port and address

    def is_foreign(self, port: int) -> bool:
        return self._foreign is not None and port in self._foreign

    def record_bind_result(self, port: int, *, is_in_use: bool) -> None:
        if is_in_use:
            self.conflicts.add(port)
        else:
            self.conflicts.discard(port)
        if self._foreign is not None:
            self._foreign.record_bind_result(port, is_in_use=is_in_use)

    def give_up_port(self, port: int) -> None:
        """Release the port to the container or service that publishes it. The default port is not taken again."""
        self.yield_port(port)
        if self._foreign is not None:
            self._foreign.leave_port(port)

    def is_listening(self, address: str, port: int) -> bool:
        return address in self._listeners.get(port, {})

    async def listen(self, create_protocol: Callable[[], asyncio.Protocol], address: str, port: int) -> None:
        """Accept connections until `yield_port` is called. Raises OSError."""
        listener = http.listen_tcp(address, port)
        self._listeners.setdefault(port, {})[address] = listener
        await asyncio.get_running_loop().create_server(create_protocol, sock=listener, backlog=http.BACKLOG)

    def yield_port(self, port: int) -> bool:
        """Release the port on all addresses, and return whether the registry had it. Open connections continue."""
        listeners = self._listeners.pop(port, {})
        for listener in listeners.values():
            # Closing the asyncio server instead would make Python 3.11 lose a connection that it has just accepted.
            asyncio.get_running_loop().remove_reader(listener)
            with suppress(OSError):
                listener.shutdown(socket.SHUT_RDWR)  # also affects the copy in a child process that is starting
            listener.close()
        return bool(listeners)
