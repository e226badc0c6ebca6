"""Owns the listening sockets for ports 80 and 443, which the daemon passes to HAProxy.

HAProxy therefore needs no privileges to bind, and no connection is refused during a reload. A new daemon recovers the sockets
from the running process.
"""

from __future__ import annotations

import errno
import os
import socket
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from worker.runtime.syscalls import dup_from_process

PROXY_PORTS = {"PLAIN": 80, "SECURE": 443}  # keyed by environment variable prefix
_LOOPBACK_ADDRESSES, _WILDCARD_ADDRESSES = ("127.0.0.1", "::1"), ("0.0.0.0", "::")
_BACKLOG = 4096


class ProxySockets:
    """Holds the proxy's listening sockets.

    `conflicts` holds the ports in use elsewhere. `generation` increases whenever the sockets change.
    """

    def __init__(self) -> None:
        self._listeners: dict[str, list[socket.socket]] = {part: [] for part in PROXY_PORTS}
        self.conflicts: set[int] = set()
        self.generation = 0

    def open(self, published: Callable[[int], str], *, near: bool) -> None:
        """Listen on loopback if `near` is set, or else on all addresses. Ports that are in use are retried on the next call.

        A `published` port is skipped even if it could be bound, because the firewall forwards it elsewhere.
        """
        wanted = _LOOPBACK_ADDRESSES if near else _WILDCARD_ADDRESSES
        self.conflicts = set()
        for part, port in PROXY_PORTS.items():
            if published(port) or {bound_address(one) for one in self._listeners[part]} - {*wanted}:
                self._shut_down_port(part)
            if published(port):
                self.conflicts.add(port)
                continue
            try:
                self._listen(part, port, wanted)
            except OSError as error:
                if error.errno not in (errno.EADDRINUSE, errno.EACCES):
                    raise
                self._shut_down_port(part)
                self.conflicts.add(port)

    def _listen(self, part: str, port: int, wanted: tuple[str, ...]) -> None:
        for address in wanted:
            if address not in {bound_address(one) for one in self._listeners[part]}:
                with suppress(_AddressUnavailable):
                    self._listeners[part].append(_open_listener(address, port))
                    self.generation += 1

    def yield_port(self, port: int) -> bool:
        """Shut down the port's sockets in every process, so that it can be bound immediately.

        Return False unless they are loopback-only.
        """
        part = next((part for part, number in PROXY_PORTS.items() if number == port), "")
        if not self._listeners.get(part) or bound_address(self._listeners[part][0]) not in _LOOPBACK_ADDRESSES:
            return False
        self._shut_down_port(part)
        return True

    def _shut_down_port(self, part: str) -> None:
        for one in self._listeners[part]:
            with suppress(OSError):
                one.shutdown(socket.SHUT_RDWR)  # also affects HAProxy's copy
            one.close()
            self.generation += 1
        self._listeners[part] = []

    def close(self) -> None:
        """Close only the daemon's descriptors. HAProxy keeps listening."""
        for one in (one for held in self._listeners.values() for one in held):
            one.close()
        self._listeners = {part: [] for part in PROXY_PORTS}

    def shut_down(self) -> None:
        for part in PROXY_PORTS:
            self._shut_down_port(part)

    def count(self, part: str) -> int:
        return len(self._listeners[part])

    def is_listening_on(self, port: int) -> bool:
        return any(self._listeners[part] for part, number in PROXY_PORTS.items() if number == port)

    def fds_by_variable(self) -> dict[str, int]:
        """Return the descriptors, keyed by the environment variables that the configuration references."""
        return {f"{part}{number}": one.fileno() for part, number, one in self._enumerate_sockets()}

    def _enumerate_sockets(self) -> Iterator[tuple[str, int, socket.socket]]:
        return ((part, number, one) for part, held in self._listeners.items() for number, one in enumerate(held))

    def adopt(self, process: int) -> None:
        """Duplicate the listening sockets that were passed to a running HAProxy. Raises OSError."""
        for name, number in sorted(_read_environment(process).items()):
            part = name.rstrip("0123456789")
            if part in PROXY_PORTS:
                one = socket.socket(fileno=dup_from_process(process, int(number)))
                if one.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN):
                    self._listeners[part].append(one)
                else:
                    one.close()


def bound_address(one: socket.socket) -> str:
    name: tuple[str, int] = one.getsockname()
    return name[0]


def _read_environment(process: int) -> Mapping[str, str]:
    lines = Path(f"/proc/{process}/environ").read_bytes().split(b"\0")
    return {name: value for name, _, value in (os.fsdecode(line).partition("=") for line in lines)}


class _AddressUnavailable(Exception):
    """Signals that the host does not have the address or does not support its IP version."""


def _open_listener(address: str, port: int) -> socket.socket:
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    try:
        made = socket.socket(family, socket.SOCK_STREAM)
    except OSError:
        raise _AddressUnavailable from None
    try:
        made.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if family == socket.AF_INET6:
            made.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        made.bind((address, port))
        made.listen(_BACKLOG)
    except OSError as error:
        made.close()
        if error.errno == errno.EADDRNOTAVAIL:
            raise _AddressUnavailable from None
        raise
    return made
