"""The subnets that a machine is in, and the addresses that mean the machine itself. The cluster's networks keep away from such subnets, or
the machines there could not be reached any more."""

from __future__ import annotations

import re
import sys
from ipaddress import IPv4Address, IPv4Network, IPv6Address, ip_address
from pathlib import Path

_ROUTE_TABLE = Path("/proc/net/route")
_CONTAINER_INTERFACES = re.compile(r"br-[0-9a-z]{12}|shoal[0-9a-f]{1,6}|docker\d+|wg-shoal[0-9a-f]{0,6}")


def is_container_interface(interface: str) -> bool:
    """By its name: a bridge or tunnel that was made for containers, and comes and goes with them."""
    return bool(_CONTAINER_INTERFACES.fullmatch(interface))


def connected_subnets(routes: Path = _ROUTE_TABLE) -> list[str]:
    """IPv4 subnets to which an interface of this machine leads without a gateway; those of containers' networks are left out."""
    found = set()
    for line in routes.read_text().splitlines()[1:]:
        interface, destination, gateway, _, _, _, _, mask, *_ = line.split()
        if int(gateway, 16) == 0 and int(mask, 16) and not is_container_interface(interface):
            found.add(IPv4Network(f"{_parse_hex_address(destination)}/{_parse_hex_address(mask)}"))
    return [str(subnet) for subnet in sorted(found)]


def _parse_hex_address(text: str) -> IPv4Address:
    """The kernel shows addresses as numbers of the machine's own byte order."""
    return IPv4Address(int(text, 16).to_bytes(4, sys.byteorder))


def is_local_address(host: str) -> bool:
    """Whether it means another machine to everybody else: an address of the loopback, or of the link alone."""
    return is_link_scoped(host) or ((address := _parse_ip(host)) is not None and address.is_loopback)


def is_link_scoped(host: str) -> bool:
    """Whether no other network leads to this address. At some of them, clouds tell a machine its secrets."""
    return (address := _parse_ip(host)) is not None and (address.is_link_local or address.is_unspecified)


def _parse_ip(host: str) -> IPv4Address | IPv6Address | None:
    """None for a name."""
    try:
        address = ip_address(host.partition("%")[0])
    except ValueError:
        return None
    return getattr(address, "ipv4_mapped", None) or address
