"""Host ports: which are free, who holds them. The forwarding itself is the firewall's work.

A port in use is held by a bound socket that does not listen: so other programs cannot take it, and their listening
sockets make us fail, as users expect of a published port. The sockets end with the daemon; the forwarding does not.
"""

from __future__ import annotations

import errno
import socket
from collections.abc import Callable, Iterable
from contextlib import suppress

from common.errors import Forbidden, InvalidArgument, ShoalError, Unsupported
from worker.network.base import PortMapping
from worker.network.firewall.loopback import UdpLoopbackRelay

_SOCKET_TYPES = {
    "tcp": (socket.SOCK_STREAM, 0),
    "udp": (socket.SOCK_DGRAM, 0),
    "sctp": (socket.SOCK_STREAM, socket.IPPROTO_SCTP),
}
WILDCARD_ADDRESSES = {4: "0.0.0.0", 6: "::"}
_USED_BY_SHOAL_HINT = " to another container or service: `shoal ps` and `shoal service ls` show which"
_USED_BY_OTHER_HINT = " to another program of this machine: `ss -lntup` shows which"
_EPHEMERAL_ATTEMPTS = 20  # for an ephemeral port that is free at all of its addresses


class HostPorts:
    """The ports that this daemon publishes, each with the socket that holds it. `user` says whose a port of a protocol is: "container web",
    or "" where that is not known. `yielded`: whether what the daemon itself listens for gave way."""

    def __init__(self, user: Callable[[str, int], str], yielded: Callable[[str, int], bool]) -> None:
        self._describe_owner = user
        self._yield_port = yielded
        self._reservations: dict[tuple[str, str, int], socket.socket | None] = {}
        self._loopbacks: dict[int, UdpLoopbackRelay] = {}  # by UDP port
        self._blocked: set[tuple[str, int]] = set()

    def reserve(self, protocol: str, addresses: Iterable[str], port: int, last: int = 0) -> int:
        """Hold `port` (0: a free one; with `last` the first free one up to it) at all addresses, all or none; return it.

        Raises InvalidArgument (an address that is not this host's), ShoalError with Docker's text where it is taken.
        """
        wanted = list(addresses)
        refusal = None
        for candidate in _candidate_ports(port, last):
            if (protocol, candidate) in self._blocked:
                refusal = _port_in_use_error(wanted[0], candidate, _USED_BY_SHOAL_HINT)
            else:
                try:
                    return self._reserve_all(protocol, wanted, candidate)
                except _PortInUse as error:
                    refusal = error
            if user := self._describe_owner(protocol, candidate):
                refusal = _port_in_use_error(wanted[0], candidate, f" to {user}")
        raise _port_in_use_error(wanted[0], f"{port}-{last}") if last > port or refusal is None else refusal

    def _reserve_all(self, protocol: str, addresses: list[str], port: int) -> int:
        held: list[str] = []
        try:
            for address in addresses:
                port = self._reserve_one(protocol, address, port)
                held.append(address)
        except BaseException:
            self.release(protocol, held, port)
            raise
        return port

    def _reserve_one(self, protocol: str, address: str, port: int) -> int:
        if port and self._is_reserved(protocol, address, port):
            raise _port_in_use_error(address, port, _USED_BY_SHOAL_HINT)
        try:
            holder = _bind(protocol, address, port)
        except _PortInUse:
            if not self._yield_port(protocol, port):
                raise
            holder = _bind(protocol, address, port)
        if holder:
            port = holder.getsockname()[1]
        self._reservations[protocol, address, port] = holder
        if holder and (protocol, address) == ("udp", WILDCARD_ADDRESSES[6]):
            with suppress(OSError):  # the loopback has no IPv6
                self._loopbacks[port] = UdpLoopbackRelay(holder, port)
        return port

    def try_reserve(self, protocol: str, addresses: Iterable[str], port: int) -> bool:
        """Hold the port where it is free; say whether it is held now."""
        try:
            self._reserve_all(protocol, [*addresses], port)
        except ShoalError:
            return False
        return True

    def is_used_externally(self, protocol: str, port: int) -> bool:
        """Whether a program that is not Shoal's has the port, at whatever address of this host."""
        if any((held, number) == (protocol, port) for held, _, number in self._reservations):
            return False
        for address in WILDCARD_ADDRESSES.values():
            try:
                holder = _bind(protocol, address, port)
            except _PortInUse:
                return True
            except ShoalError:
                continue  # the host has no such addresses
            if holder:
                holder.close()
        return False

    def set_blocked(self, ports: Iterable[tuple[str, int]]) -> None:
        """These (protocol, port) are nobody's who asks from now on, though others of this host have them still."""
        self._blocked = set(ports)

    def restore_reservation(self, protocol: str, addresses: Iterable[str], port: int) -> None:
        """After a restart: hold what containers already have, where the host still lets us."""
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
            if (protocol, address) == ("udp", WILDCARD_ADDRESSES[6]) and port in self._loopbacks:
                self._loopbacks.pop(port).close()

    def close(self) -> None:
        for loopback in self._loopbacks.values():
            loopback.close()
        self._loopbacks.clear()
        for holder in self._reservations.values():
            if holder:
                holder.close()
        self._reservations.clear()

    def _is_reserved(self, protocol: str, address: str, port: int) -> bool:
        """The kernel judges by sockets; this also knows ports that could not be held by one."""
        wildcard = "::" if ":" in address else "0.0.0.0"
        if address == wildcard:
            return any(p == protocol and n == port and (":" in a) == (":" in address) for p, a, n in self._reservations)
        return (protocol, address, port) in self._reservations or (protocol, wildcard, port) in self._reservations


def _candidate_ports(port: int, last: int) -> Iterable[int]:
    """What to try, in this order; 0 lets the kernel choose."""
    if last > port:
        return range(port, last + 1)
    return [port] if port else [0] * _EPHEMERAL_ATTEMPTS


def check_mapping(mapping: PortMapping) -> None:
    """Raises InvalidArgument, Unsupported."""
    if mapping.protocol not in _SOCKET_TYPES:
        raise Unsupported(f"protocol {mapping.protocol!r} cannot be published: tcp, udp and sctp can")
    fits = 0 <= mapping.host_port < 65536 and 0 <= mapping.last_host_port < 65536
    if not 0 < mapping.container_port < 65536 or not fits:
        raise InvalidArgument(f"invalid port mapping {mapping.host_port}:{mapping.container_port}: ports end at 65535")


def _bind(protocol: str, address: str, port: int) -> socket.socket | None:
    """A bound socket, or None where the kernel has no such protocol for programs (it may still forward it)."""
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
    """Closed connections that wait out their time block a plain bind, but no new server: neither should they block us."""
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
        return InvalidArgument(f"cannot publish port {port} at {address}: this host does not have that address")
    return Forbidden(f"cannot publish port {port} at {address}: {error.strerror}")


class _PortInUse(ShoalError):
    """Docker answers 500 here, and clients match on its text."""


def _port_in_use_error(address: str, port: int | str, holder: str = "") -> _PortInUse:
    where = f"[{address}]" if ":" in address else address
    return _PortInUse(f"Bind for {where}:{port} failed: port is already allocated{holder}")
