"""Resolves `--listen-addr`, `--advertise-addr` and `--data-path-addr` against this host's network interfaces."""

from __future__ import annotations

import errno
import socket
from collections.abc import Mapping, Sequence
from ipaddress import ip_address

import msgspec

from common.api import http
from common.errors import InvalidArgument, Unavailable
from common.text.addresses import join_host_port, split_optional_port

DEFAULT_MANAGER_PORT = 2377
ADDRESS_AUTOMATIC = "chosen"  # chosen by the node
ADDRESS_LOCAL = "own"  # set by the user or by `cluster create` to an address of this host
ADDRESS_EXTERNAL = ""  # set by the user to a host name, or an address that is forwarded here
Interfaces = Mapping[str, Sequence[object]]  # name → addresses


class NodeAddresses(msgspec.Struct, frozen=True):
    """Holds a node's addresses.

    `listen` and `advertise` are HOST:PORT, and `data_path` is the address for container traffic. `kind` is the ADDRESS_* constant
    that describes the advertised address.
    """

    listen: str
    advertise: str
    data_path: str
    kind: str = ""


def resolve_node_addresses(
    listen: str, advertise: str, data_path: str, interfaces: Interfaces, *, default_host: str = ""
) -> NodeAddresses:
    """Resolve the user's options. `default_host` is advertised if no option names an address. Raises InvalidArgument."""
    listening = listen_address(listen, interfaces)
    automatic = not advertise and _is_unspecified(listening)
    advertised = advertise_address((default_host if automatic else "") or advertise, listening, interfaces)
    if _is_unspecified(listening) and ":" in split_host_port(advertised)[0]:
        # listening on all addresses must then include IPv6
        listening = join_host_port("::", split_host_port(listening)[1])
    return NodeAddresses(
        listen=listening,
        advertise=advertised,
        data_path=host_address(data_path, interfaces, "--data-path-addr"),
        kind=ADDRESS_AUTOMATIC if automatic else _classify_address(advertised, interfaces),
    )


def source_address_for(host: str, port: int) -> str:
    """Return the local address from which this host would reach `host`. This blocks on DNS. Raises Unavailable."""
    try:
        family, kind, protocol, _, remote = socket.getaddrinfo(host, port, type=socket.SOCK_DGRAM)[0]
        with socket.socket(family, kind, protocol) as probe:
            probe.connect(remote)
            return str(probe.getsockname()[0])
    except OSError as error:
        raise Unavailable(f"manager {join_host_port(host, port)} is unreachable: {error.strerror or error}") from None


def validate_addresses(addrs: NodeAddresses) -> None:
    """Raise InvalidArgument if the listen address is not local, or the advertised host does not resolve. This blocks on DNS."""
    if _try_bind(addrs.listen) == errno.EADDRNOTAVAIL:
        raise InvalidArgument(f"--listen-addr: {split_host_port(addrs.listen)[0]} is not an address of this host")
    host = split_host_port(addrs.advertise)[0]
    try:
        socket.getaddrinfo(host, None)
    except (OSError, UnicodeError):
        raise InvalidArgument(
            f"--advertise-addr: {host!r} is not an IP address, a network interface or a resolvable hostname"
        ) from None


def describe_port_conflict(listen: str) -> str:
    """Return an error message if HOST:PORT is already in use, otherwise ""."""
    if _try_bind(listen) != errno.EADDRINUSE:
        return ""
    return (
        f"port {split_host_port(listen)[1]} is already in use on this host: stop the process that uses it, or "
        "choose another port with --listen-addr"
    )


def _try_bind(listen: str) -> int:
    """Try to listen on HOST:PORT. Return the errno, or 0 on success."""
    try:
        http.listen_tcp(*split_host_port(listen)).close()
    except OSError as error:
        return error.errno or 0
    return 0


def split_host_port(text: str, port: int = DEFAULT_MANAGER_PORT) -> tuple[str, int]:
    """Parse HOST, HOST:PORT or [IPv6]:PORT into (host, port). Raises InvalidArgument."""
    host, number = split_optional_port(text, str(port))
    invalid = not host or "/" in host or (":" in host and not _is_ip(host))
    if invalid or not number.isdecimal() or not 0 < int(number) < 65536:
        raise InvalidArgument(f"invalid address {text!r}: expected ADDRESS or ADDRESS:PORT")
    return host, int(number)


def _is_ip(host: str) -> bool:
    try:
        return bool(ip_address(host))
    except ValueError:
        return False


def with_listen_port(address: str, listen: str) -> str:
    """Return `address` with the port of `listen`. Raises InvalidArgument."""
    return join_host_port(split_host_port(address)[0], split_host_port(listen)[1])


def listen_address(value: str, interfaces: Interfaces) -> str:
    """Return the HOST:PORT to listen on. Raises InvalidArgument."""
    host, port = split_host_port(value or f"0.0.0.0:{DEFAULT_MANAGER_PORT}")
    return join_host_port(_interface_address(host, interfaces) or _parse_ip(host, "--listen-addr"), port)


def advertise_address(value: str, listen: str, interfaces: Interfaces) -> str:
    """Return the HOST:PORT at which other nodes reach this one. Raises InvalidArgument if it is unusable or ambiguous."""
    _, listen_port = split_host_port(listen)
    if value:
        host, port = split_host_port(value, listen_port)
        host = _interface_address(host, interfaces) or host
        if host in ("0.0.0.0", "::"):
            raise InvalidArgument(
                f"--advertise-addr: other nodes cannot reach this node at {host}: specify one of this host's addresses"
            )
        return join_host_port(host, port)
    if not _is_unspecified(listen):
        return listen
    return join_host_port(sole_host_address(interfaces), listen_port)


def host_address(value: str, interfaces: Interfaces, option: str) -> str:
    """Resolve an IP address or interface name to an address; "" is returned unchanged. Raises InvalidArgument."""
    return value and (_interface_address(value, interfaces) or _parse_ip(value, option))


def all_addresses(interfaces: Interfaces) -> set[object]:
    return {address for ips in interfaces.values() for address in ips}


def _classify_address(advertise: str, interfaces: Interfaces) -> str:
    local = {str(address) for address in all_addresses(interfaces)}
    return ADDRESS_LOCAL if split_host_port(advertise)[0] in local else ADDRESS_EXTERNAL


def _is_unspecified(listen: str) -> bool:
    return ip_address(split_host_port(listen)[0]).is_unspecified


def _interface_address(name: str, interfaces: Interfaces) -> str:
    ips = interfaces.get(name)
    return str(ips[0]) if ips else ""


def _parse_ip(host: str, option: str) -> str:
    try:
        return str(ip_address(host))
    except ValueError:
        raise InvalidArgument(f"{option}: {host!r} is not an IP address or a network interface of this host") from None


def sole_host_address(interfaces: Interfaces) -> str:
    """Return the host's only address, preferring IPv4. Raises InvalidArgument if there are none or several."""
    candidates = [(str(address), name) for name, listed in interfaces.items() for address in listed]
    preferred = [pair for pair in candidates if ":" not in pair[0]] or candidates
    if len(preferred) == 1:
        return preferred[0][0]
    if not preferred:
        raise InvalidArgument("could not find the system's IP address - specify one with --advertise-addr")
    listed = " and ".join(f"{address} on {name}" for address, name in preferred)
    raise InvalidArgument(
        "could not choose an IP address to advertise since this system has multiple addresses on different "
        f"interfaces ({listed}) - specify one with --advertise-addr"
    )
