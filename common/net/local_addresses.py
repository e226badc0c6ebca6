"""Detects the subnets to which the host has routes, and addresses that refer to the host itself.

Cluster networks must avoid those subnets, or the machines in them would become unreachable.
"""

from __future__ import annotations

import re
import socket
import sys
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path

from common.text.addresses import parse_unmapped_ip

MAX_HOST_SUBNETS = 256
MIN_SUBNET_PREFIX_LENGTH = 8  # VPNs override the default route with shorter prefixes, such as 0.0.0.0/1
_ROUTE_TABLE = Path("/proc/net/route")
_CONTAINER_INTERFACES = re.compile(r"br-[0-9a-z]{12}|shoal[0-9a-f]{1,6}|docker\d+|wg-shoal[0-9a-f]{0,6}")


def is_container_interface(interface: str) -> bool:
    """Return whether the name is that of a bridge or tunnel created for containers."""
    return bool(_CONTAINER_INTERFACES.fullmatch(interface))


def routed_host_subnets(routes: Path = _ROUTE_TABLE) -> list[str]:
    """Return the IPv4 subnets in the host's main routing table, excluding container networks and default routes.

    If there are too many, directly connected subnets take precedence, and then large ones.
    """
    entries = set()
    for line in routes.read_text().splitlines()[1:]:
        interface, destination, gateway, _, _, _, _, mask, *_ = line.split()
        length = int(mask, 16).bit_count()
        if length >= MIN_SUBNET_PREFIX_LENGTH and not is_container_interface(interface):
            entries.add((int(gateway, 16) != 0, length, destination))
    selected = sorted(entries)[:MAX_HOST_SUBNETS]
    return [*map(str, sorted({IPv4Network((_parse_hex_address(address), length)) for _, length, address in selected}))]


def _parse_hex_address(text: str) -> IPv4Address:
    """Parse an address that the kernel prints as hex in host byte order."""
    return IPv4Address(int(text, 16).to_bytes(4, sys.byteorder))


def is_local_address(host: str) -> bool:
    """Return whether the address is loopback, link-local or unspecified, and so means something different on other machines."""
    return is_link_local_or_unspecified(host) or (
        (address := parse_unmapped_ip(host)) is not None and address.is_loopback
    )


def is_assigned_address(host: str) -> bool:
    """Return whether `host` is an IP address of one of this host's interfaces."""
    address = parse_unmapped_ip(host)
    if address is None:
        return False

    family = socket.AF_INET6 if address.version == 6 else socket.AF_INET
    try:
        with socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.bind((str(address), 0))
    except OSError:
        return False
    return True


def is_link_local_or_unspecified(host: str) -> bool:
    """Return whether the address is link-local or unspecified. Cloud metadata services expose secrets at such addresses."""
    return (address := parse_unmapped_ip(host)) is not None and (address.is_link_local or address.is_unspecified)
