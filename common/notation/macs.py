"""Parses MAC addresses, and derives them from IP addresses on cluster networks."""

from __future__ import annotations

import re
from collections.abc import Iterable
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address

_MAC_PATTERN = re.compile(r"([0-9a-fA-F]{2}[:-]){5}[0-9a-fA-F]{2}")
_DERIVED_PREFIX = "02:42:"


def parse_mac(text: str) -> str:
    """Validate and normalize a unicast MAC address. Raises ValueError."""
    if not _MAC_PATTERN.fullmatch(text):
        raise ValueError(f"invalid MAC address {text!r}: expected a format such as 02:00:00:00:00:01")
    mac = text.lower().replace("-", ":")
    if int(mac[:2], 16) & 1 or mac == "00:00:00:00:00:00":
        raise ValueError(
            f"invalid MAC address {text!r}: must be a nonzero unicast address, such as one that starts with 02"
        )
    return mac


def mac_from_ip(address: bytes) -> str:
    """Derive the MAC address from a packed IP address, so that neighbor entries stay valid when the address moves."""
    return _DERIVED_PREFIX + address[-4:].hex(":")


def mac_conflict_message(mac: str, owner: IPv4Address | IPv6Address, network: str) -> str:
    return (
        f"MAC address {mac} is reserved for {owner} on network {network}: assign that IP address too, or use a MAC "
        "address that starts with 02:00"
    )


def ip_from_mac(mac: str, subnets: Iterable[IPv4Network | IPv6Network]) -> IPv4Address | IPv6Address | None:
    """Return the IP address in these subnets that `mac` is derived from, if any."""
    if not mac.startswith(_DERIVED_PREFIX):
        return None
    ordered = sorted(subnets, key=lambda subnet: subnet.version)
    suffix = bytes.fromhex(mac.removeprefix(_DERIVED_PREFIX).replace(":", ""))
    for subnet in ordered:
        address = ip_address(subnet.network_address.packed[:-4] + suffix)
        if subnet.version == ordered[0].version and address in subnet:
            return address
    return None
