"""Reserves host ports. The firewall does the forwarding.

A port is reserved by a bound socket that accepts no connections, so other processes cannot bind the port. As users expect, publishing
fails if another process already listens on the port. Forwarding continues after the daemon exits.
"""

from __future__ import annotations

import errno
import socket
from collections.abc import Callable, Iterable
from contextlib import suppress
from ipaddress import ip_address

from common.errors import Forbidden, InvalidArgument, ShoalError, Unsupported
from common.text.addresses import bracket_ipv6
from worker.network.base import PortMapping
from worker.network.firewall.loopback import TcpLoopbackRelay, UdpLoopbackRelay
from worker.network.firewall.port_listeners import ListenerKeeper, is_listening, listen_without_accepting

_SOCKET_TYPES = {
    "tcp": (socket.SOCK_STREAM, 0),
    "udp": (socket.SOCK_DGRAM, 0),
    "sctp": (socket.SOCK_STREAM, socket.IPPROTO_SCTP),
}
WILDCARD_ADDRESSES = {4: "0.0.0.0", 6: "::"}
IPV6_LOOPBACK = "::1"
_USED_BY_SHOAL_HINT = " to another container or service: find it with `shoal ps` or `shoal service ls`"
_USED_BY_OTHER_HINT = " to another process on this host: find it with `ss -lntup`"
_EPHEMERAL_ATTEMPTS = 20  # attempts to find a port that is free on all addresses


class HostPortReservations:
    """Tracks the ports that this daemon publishes and the sockets that reserve them.

    `describe_owner` returns a port's owner, such as "container web", or "" if unknown. `yield_port` makes the daemon's own listener
    release a port and returns whether it did. With `relays_tcp_loopback`, TCP ports accept connections on [::1] too.
    """

    def __init__(
        self,
        describe_owner: Callable[[str, int], str],
        yield_port: Callable[[str, int], bool],
        keeper: ListenerKeeper,
        *,
        relays_tcp_loopback: bool = False,
    ) -> None:
        self._relays_tcp_loopback = relays_tcp_loopback
        self._keeper = keeper
        self._describe_owner = describe_owner
        self._yield_port = yield_port
        self._reservations: dict[tuple[str, str, int], socket.socket | None] = {}
        self._loopbacks: dict[tuple[str, int], TcpLoopbackRelay | UdpLoopbackRelay] = {}  # by protocol and port
        self._blocked: set[tuple[str, int]] = set()
        self._inherited: dict[tuple[str, str, int], socket.socket] = {}  # from the previous daemon, not yet reserved

    def inherit_listeners(self) -> None:
        """Take over the previous daemon's listeners. Reserving one of their ports reuses the socket."""
        for sock in self._keeper.take_over():
            address, port = sock.getsockname()
            self._inherited["tcp", address, port] = sock

    def close_unclaimed_listeners(self) -> None:
        """Close the inherited listeners of ports that are no longer published."""
        while self._inherited:
            self._inherited.popitem()[1].close()

    def reserve(self, protocol: str, addresses: Iterable[str], port: int, last: int = 0) -> int:
        """Reserve a port on all of the addresses or on none, and return it.

        Port 0 selects an ephemeral port, and `last` selects the first free port in a range. Raises InvalidArgument if an address
        is not local, and ShoalError with Docker's message if the port is in use.
        """
        hosts = list(addresses)
        failure = None
        for candidate in _candidate_ports(port, last):
            if (protocol, candidate) in self._blocked:
                failure = _port_in_use_error(hosts[0], candidate, _USED_BY_SHOAL_HINT)
            else:
                try:
                    return self._reserve_all(protocol, hosts, candidate)
                except _PortInUse as error:
                    failure = error
            if owner := self._describe_owner(protocol, candidate):
                failure = _port_in_use_error(hosts[0], candidate, f" to {owner}")
        raise _port_in_use_error(hosts[0], f"{port}-{last}") if last > port or failure is None else failure

    def _reserve_all(self, protocol: str, addresses: list[str], port: int) -> int:
        reserved: list[str] = []
        try:
            for address in addresses:
                port = self._reserve_one(protocol, address, port)
                reserved.append(address)
        except BaseException:
            self.release(protocol, reserved, port)
            raise
        return port

    def _reserve_one(self, protocol: str, address: str, port: int) -> int:
        if port and self._is_reserved(protocol, address, port):
            raise _port_in_use_error(address, port, _USED_BY_SHOAL_HINT)
        try:
            holder = self._inherited.pop((protocol, address, port), None) or _bind(protocol, address, port)
        except _PortInUse:
            if not self._yield_port(protocol, port):
                raise
            holder = _bind(protocol, address, port)
        if holder:
            port = holder.getsockname()[1]
        # Not on IPv6: the laptop would then accept connections to [::1], which cannot reach a container, instead of using IPv4.
        if holder and protocol == "tcp" and holder.family == socket.AF_INET:
            listen_without_accepting(holder)
        self._reservations[protocol, address, port] = holder
        if holder and address == WILDCARD_ADDRESSES[6]:
            self._relay_loopback(protocol, holder, port)
        return port

    def _relay_loopback(self, protocol: str, holder: socket.socket, port: int) -> None:
        with suppress(OSError):  # IPv6 is disabled on the loopback interface
            if protocol == "udp":
                self._loopbacks[protocol, port] = UdpLoopbackRelay(holder, port)
            elif protocol == "tcp" and self._relays_tcp_loopback and self._is_reserved("tcp", "127.0.0.1", port):
                self._loopbacks[protocol, port] = TcpLoopbackRelay(holder, port, ("127.0.0.1", port))

    def retarget_loopback_relay(self, port: int, target: tuple[str, int] | None) -> None:
        """Relay a TCP port that is reserved only on [::1] to a container's IPv4 address and port, or stop relaying it."""
        self._close_relay("tcp", port)
        holder = self._reservations.get(("tcp", IPV6_LOOPBACK, port))
        if holder and target and self._relays_tcp_loopback:
            with suppress(OSError):  # for example, no descriptor is free; the port's other addresses still work
                self._loopbacks["tcp", port] = TcpLoopbackRelay(holder, port, target)

    def _close_relay(self, protocol: str, port: int) -> None:
        if relay := self._loopbacks.pop((protocol, port), None):
            relay.close()

    def try_reserve(self, protocol: str, addresses: Iterable[str], port: int) -> bool:
        try:
            self._reserve_all(protocol, [*addresses], port)
        except ShoalError:
            return False
        return True

    def list_reserved(self) -> set[tuple[str, int]]:
        """Return the protocol and number of each published port."""
        return {(protocol, port) for protocol, _, port in self._reservations}

    def is_used_externally(self, protocol: str, port: int) -> bool:
        """Return whether a process other than Shoal has bound the port on any address."""
        if (protocol, port) in self.list_reserved():
            return False
        for address in WILDCARD_ADDRESSES.values():
            try:
                holder = _bind(protocol, address, port)
            except _PortInUse:
                return True
            except ShoalError:
                continue  # the host does not support this IP version
            if holder:
                holder.close()
        return False

    def is_reserved_on_loopback(self, port: int) -> bool:
        """Return whether a container or service receives the TCP connections to this port of the loopback interface."""
        return any(
            protocol == "tcp" and number == port and covers_loopback(address)
            for protocol, address, number in self._reservations
        )

    def set_blocked(self, ports: Iterable[tuple[str, int]]) -> None:
        """Refuse new reservations of these (protocol, port) pairs, even after their current owners release them."""
        self._blocked = set(ports)

    def restore_reservation(self, protocol: str, addresses: Iterable[str], port: int) -> None:
        """Reserve an existing container's port after a restart. If binding fails, the port is still recorded as in use."""
        for address in addresses:
            try:
                self._reserve_one(protocol, address, port)
            except ShoalError:
                self._reservations.setdefault((protocol, address, port), None)

    def release(self, protocol: str, addresses: Iterable[str], port: int) -> None:
        for address in addresses:
            holder = self._reservations.pop((protocol, address, port), None)
            if holder:
                holder.close()
            if address in (WILDCARD_ADDRESSES[6], IPV6_LOOPBACK):
                self._close_relay(protocol, port)

    def close(self) -> None:
        for loopback in self._loopbacks.values():
            loopback.close()
        self._loopbacks.clear()
        holders = [*filter(None, self._reservations.values()), *self._inherited.values()]
        self._keeper.hand_over([*filter(is_listening, holders)])
        for holder in holders:
            holder.close()
        self._reservations.clear()
        self._inherited.clear()

    def _is_reserved(self, protocol: str, address: str, port: int) -> bool:
        """Return whether the port is reserved, including reservations without a socket, which the kernel cannot detect."""
        wildcard = "::" if ":" in address else "0.0.0.0"
        if address == wildcard:
            return any(p == protocol and n == port and (":" in a) == (":" in address) for p, a, n in self._reservations)
        return (protocol, address, port) in self._reservations or (protocol, wildcard, port) in self._reservations


def covers_loopback(address: str) -> bool:
    """Return whether a port that is published on this host address is reachable on loopback. "" means any address."""
    if not address:
        return True
    parsed = ip_address(address)
    return parsed.is_loopback or parsed.is_unspecified


def _candidate_ports(port: int, last: int) -> Iterable[int]:
    """Return the ports to try, in order. Port 0 lets the kernel choose."""
    if last > port:
        return range(port, last + 1)
    return [port] if port else [0] * _EPHEMERAL_ATTEMPTS


def check_port_mapping(mapping: PortMapping) -> None:
    """Validate the protocol and port numbers. Raises InvalidArgument or Unsupported."""
    if mapping.protocol not in _SOCKET_TYPES:
        raise Unsupported(f"cannot publish protocol {mapping.protocol!r}: use tcp, udp or sctp")
    in_range = 0 <= mapping.host_port < 65536 and 0 <= mapping.last_host_port < 65536
    if not 0 < mapping.container_port < 65536 or not in_range:
        raise InvalidArgument(
            f"invalid port mapping {mapping.host_port}:{mapping.container_port}: ports must be between 1 and 65535"
        )


def _bind(protocol: str, address: str, port: int) -> socket.socket | None:
    """Return a bound socket, or None if the kernel has no sockets for the protocol. Forwarding may still work in that case."""
    kind, number = _SOCKET_TYPES[protocol]
    try:
        holder = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, kind, number)
    except OSError:
        return None
    try:
        if ":" in address:
            holder.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        _bind_ignoring_time_wait(holder, address, port)
    except OSError as error:
        holder.close()
        raise _translate_bind_error(error, address, port) from None
    return holder


def _bind_ignoring_time_wait(holder: socket.socket, address: str, port: int) -> None:
    """Bind the socket, retrying with SO_REUSEADDR so that connections in TIME_WAIT do not block the port."""
    try:
        holder.bind((address, port))
    except OSError as error:
        if error.errno != errno.EADDRINUSE or holder.type != socket.SOCK_STREAM:
            raise
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind((address, port))


def _translate_bind_error(error: OSError, address: str, port: int) -> ShoalError:
    if error.errno == errno.EADDRINUSE:
        return _port_in_use_error(address, port, _USED_BY_OTHER_HINT)
    if error.errno == errno.EADDRNOTAVAIL:
        return InvalidArgument(f"cannot publish port {port} on {address}: the address is not assigned to this host")
    return Forbidden(f"cannot publish port {port} on {address}: {error.strerror}")


class _PortInUse(ShoalError):
    """Signals that a port is in use. Docker returns status 500 for this, and clients match on the message."""


def _port_in_use_error(address: str, port: int | str, hint: str = "") -> _PortInUse:
    host = bracket_ipv6(address)
    return _PortInUse(f"Bind for {host}:{port} failed: port is already allocated{hint}")
