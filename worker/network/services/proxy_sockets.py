"""Owns the listening HTTP, HTTPS and health sockets, which the daemon passes to HAProxy.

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

from common.model.web import ProxyListenConfig
from worker.network.services.foreign_ports import ForeignPorts
from worker.runtime.syscalls import dup_from_process

_LOOPBACK_ADDRESSES, _WILDCARD_ADDRESSES = ("127.0.0.1", "::1"), ("0.0.0.0", "::")
_BACKLOG = 4096
HEALTH = "HEALTH"  # the kind of the health port's sockets


class ProxySockets:
    """Holds the listening sockets. `generation` increases on each change.

    `conflicts` lists the ports in use elsewhere, and `missing_addresses` the configured addresses that the host does not have.
    `on_yield` is called after a port was released to a container or service. `is_exposed(port)` returns whether a container in the
    host network exposes the port, which then takes precedence over routes that are served only on loopback. So do `foreign` ports.
    """

    def __init__(
        self,
        config: ProxyListenConfig,
        on_yield: Callable[[], None],
        is_exposed: Callable[[int], bool] = lambda _: False,
        foreign: ForeignPorts | None = None,
    ) -> None:
        self._foreign = foreign
        self._is_exposed = is_exposed
        self.config = config
        self._ports = {"PLAIN": config.http_port, "SECURE": config.https_port}  # keyed by environment variable prefix
        self._loopback_only = not config.addresses  # until `open` is called, for adopted sockets
        self._on_yield = on_yield
        self._listeners: dict[str, list[socket.socket]] = {kind: [] for kind in (*self._ports, HEALTH)}
        self.conflicts: set[int] = set()
        self.missing_addresses: set[str] = set()
        self.generation = 0

    def open(self, published: Callable[[int], str], *, loopback_only: bool) -> None:
        """Listen on loopback or on the configured addresses. Unavailable ports and addresses are retried on the next call.

        `published(port)` returns the container or service that publishes the port, or "". Published ports are skipped even if they
        could be bound, because the firewall forwards them elsewhere.
        """
        addresses = _LOOPBACK_ADDRESSES if loopback_only else tuple(self.config.addresses) or _WILDCARD_ADDRESSES
        self.conflicts, self.missing_addresses, self._loopback_only = set(), set(), loopback_only
        for kind, port in self._ports.items():
            bound = {sock.getsockname()[:2] for sock in self._listeners[kind]}
            is_taken = bool(published(port)) or (loopback_only and self._is_exposed(port))
            is_taken = is_taken or bool(self.describe_foreign_port(port))
            if is_taken or bound - {(address, port) for address in addresses}:
                self._shut_down_port(kind)
            if is_taken:
                self.conflicts.add(port)
                continue
            try:
                self._listen(kind, port, addresses)
            except OSError as error:
                if error.errno not in (errno.EADDRINUSE, errno.EACCES):
                    raise
                self._shut_down_port(kind)
                self.conflicts.add(port)
            if self._foreign is not None:
                self._foreign.record_bind_result(port, is_in_use=port in self.conflicts)

    async def refresh_foreign_ports(self) -> None:
        """Call this before `open` for `localhost` routes, so that it takes no port of a container that Docker has just created."""
        is_untried = any(not self.is_listening_on(port) and port not in self.conflicts for port in self.config.ports)
        if self._foreign is not None and is_untried:
            await self._foreign.rescan_docker()

    def open_health_port(self, port: int, published: Callable[[int], str]) -> str:
        """Listen on the port, or on none if it is 0. Return why that is not possible, or ""."""
        if port != self._health_port:
            self._shut_down_port(HEALTH)
        if not port:
            return ""

        owner = "the proxy" if port in self.config.ports else published(port)
        if owner:
            self._shut_down_port(HEALTH)
            return f"port {port} is in use by {owner}"
        try:
            self._listen(HEALTH, port, tuple(self.config.addresses) or _WILDCARD_ADDRESSES)
        except OSError as error:
            self._shut_down_port(HEALTH)
            if error.errno == errno.EADDRINUSE:
                return f"port {port} is in use by another process"
            return f"cannot listen on port {port}: {error.strerror}"
        return ""

    @property
    def _health_port(self) -> int:
        return next((sock.getsockname()[1] for sock in self._listeners[HEALTH]), 0)

    def describe_foreign_port(self, port: int) -> str:
        """Explain why `localhost` routes do not use the port even if it is free, or return ""."""
        if self._loopback_only and self._foreign is not None and port in self._foreign:
            return self._foreign.describe_optional_port(port)
        return ""

    def _listen(self, kind: str, port: int, addresses: tuple[str, ...]) -> None:
        for address in addresses:
            if address not in {bound_address(sock) for sock in self._listeners[kind]}:
                try:
                    self._listeners[kind].append(_open_listener(address, port))
                    self.generation += 1
                except _AddressUnavailable:
                    self.missing_addresses |= {address} & {*self.config.addresses}

    def yielding_ports(self) -> set[int]:
        """Return the ports that the proxy holds only on loopback, and therefore releases to a container or service."""
        if not self._loopback_only:
            return set()
        return {
            self._ports[kind]
            for kind, listeners in self._listeners.items()
            if listeners and bound_address(listeners[0]) in _LOOPBACK_ADDRESSES
        }

    def yield_port(self, port: int) -> bool:
        """Release a loopback-only port by shutting down its sockets in every process. Return False for any other port."""
        if port not in self.yielding_ports():
            return False
        self.release_port(port)
        return True

    def release_port(self, port: int) -> None:
        """Stop listening on the port, on whichever addresses. Idempotent."""
        if self.is_listening_on(port):
            self._shut_down_port(next(kind for kind, number in self._ports.items() if number == port))
            self._on_yield()

    def exposed_ports(self) -> set[int]:
        """Return the ports that the proxy holds for routes outside `localhost`."""
        return {*filter(self.is_listening_on, self._ports.values())} - self.yielding_ports()

    def _shut_down_port(self, kind: str) -> None:
        for sock in self._listeners[kind]:
            with suppress(OSError):
                sock.shutdown(socket.SHUT_RDWR)  # also affects HAProxy's copy
            sock.close()
            self.generation += 1
        self._listeners[kind] = []

    def close(self) -> None:
        """Close only the daemon's descriptors. HAProxy keeps listening."""
        for sock in (sock for socks in self._listeners.values() for sock in socks):
            sock.close()
        self._listeners = {kind: [] for kind in self._listeners}

    def shut_down_route_ports(self) -> None:
        self.conflicts, self.missing_addresses = set(), set()
        for kind in self._ports:
            self._shut_down_port(kind)

    def count(self, kind: str) -> int:
        return len(self._listeners[kind])

    def is_listening_on(self, port: int) -> bool:
        return any(self._listeners[kind] for kind, number in self._ports.items() if number == port)

    def is_using_port(self, port: int) -> bool:
        """Return whether the proxy listens on the port, for routes or for the health URL."""
        return self.is_listening_on(port) or 0 < port == self._health_port

    def fds_by_variable(self) -> dict[str, int]:
        """Return the descriptors, keyed by the environment variables that the configuration references."""
        return {f"{kind}{index}": sock.fileno() for kind, index, sock in self._enumerate_sockets()}

    def _enumerate_sockets(self) -> Iterator[tuple[str, int, socket.socket]]:
        return ((kind, index, sock) for kind, socks in self._listeners.items() for index, sock in enumerate(socks))

    def adopt(self, pid: int) -> None:
        """Duplicate the listening sockets that were passed to a running HAProxy. Raises OSError."""
        for name, fd in sorted(_read_environment(pid).items()):
            kind = name.rstrip("0123456789")
            if kind in self._listeners:
                sock = socket.socket(fileno=dup_from_process(pid, int(fd)))
                if sock.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN):
                    self._listeners[kind].append(sock)
                else:
                    sock.close()


def bound_address(sock: socket.socket) -> str:
    name: tuple[str, int] = sock.getsockname()
    return name[0]


def _read_environment(pid: int) -> Mapping[str, str]:
    lines = Path(f"/proc/{pid}/environ").read_bytes().split(b"\0")
    return {name: value for name, _, value in (os.fsdecode(line).partition("=") for line in lines)}


class _AddressUnavailable(Exception):
    """Signals that the host does not have the address or does not support its IP version."""


def _open_listener(address: str, port: int) -> socket.socket:
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    try:
        sock = socket.socket(family, socket.SOCK_STREAM)
    except OSError:
        raise _AddressUnavailable from None
    try:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if family == socket.AF_INET6:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        sock.bind((address, port))
        sock.listen(_BACKLOG)
    except OSError as error:
        sock.close()
        if error.errno == errno.EADDRNOTAVAIL:
            raise _AddressUnavailable from None
        raise
    return sock
