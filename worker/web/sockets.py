"""The ports of web addresses, 80 and 443: listened at by the daemon, and handed to HAProxy.

So HAProxy needs no rights, and nobody is refused while one process takes over from another. A new daemon gets them back from the process
that has them.
"""

from __future__ import annotations

import errno
import os
import socket
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from worker.runtime.syscalls import dup_from_process

PROXY_PORTS = {"PLAIN": 80, "SECURE": 443}  # by the part of their variable's name that goes before a number
_LOOPBACK_ADDRESSES, _WILDCARD_ADDRESSES = ("127.0.0.1", "::1"), ("0.0.0.0", "::")
_BACKLOG = 4096


class ProxySockets:
    """`taken`: the ports that others have. `turn`: how often other sockets came or went."""

    def __init__(self) -> None:
        self._listeners: dict[str, list[socket.socket]] = {part: [] for part in PROXY_PORTS}
        self.conflicts: set[int] = set()
        self.generation = 0

    def open(self, published: Callable[[int], str], *, near: bool) -> None:
        """Listen at this machine's own addresses alone, or at all. What others have is tried again with the next call; a `published` port
        need not be taken for the kernel, which leads it elsewhere."""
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
        """Somebody else is to have the port at once, whatever process has these sockets. False where they are open to other machines."""
        part = next((part for part, number in PROXY_PORTS.items() if number == port), "")
        if not self._listeners.get(part) or bound_address(self._listeners[part][0]) not in _LOOPBACK_ADDRESSES:
            return False
        self._shut_down_port(part)
        return True

    def _shut_down_port(self, part: str) -> None:
        for one in self._listeners[part]:
            with suppress(OSError):
                one.shutdown(socket.SHUT_RDWR)  # for HAProxy, too
            one.close()
            self.generation += 1
        self._listeners[part] = []

    def close(self) -> None:
        """Here alone: HAProxy goes on."""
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
        """By which the configuration knows their descriptors."""
        return {f"{part}{number}": one.fileno() for part, number, one in self._enumerate_sockets()}

    def _enumerate_sockets(self) -> Iterator[tuple[str, int, socket.socket]]:
        return ((part, number, one) for part, held in self._listeners.items() for number, one in enumerate(held))

    def adopt(self, process: int) -> None:
        """Have what the process was given. Raises OSError."""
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
    """This machine has no such addresses."""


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
